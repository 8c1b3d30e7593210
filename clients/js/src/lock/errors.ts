// The errors of the lock.

export const codeOf = (error: unknown): string | undefined => (error as NodeJS.ErrnoException).code;

export const inUse = (pid: number, path: string): Error => new Error(`process ${pid} has this copy open (${path}); use another name`);

/** Returns `undefined` if the file is missing, because another contender can remove it at any moment. */
export function unlessMissing<T>(request: Promise<T>): Promise<T | undefined> {
  return request.catch((error) => {
    if (codeOf(error) !== 'ENOENT') throw error;
    return undefined;
  });
}
