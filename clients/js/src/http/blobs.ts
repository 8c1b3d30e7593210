// Reads and sends any Blob. In a test with jsdom, `Blob` is that of jsdom while `fetch` is that of Node.js. Such a Blob has no
// `stream`, which `fetch` needs, and in older versions of jsdom it has no `arrayBuffer` or `text` either.

/** Returns the content of a Blob. */
export async function bytesIn(blob: Blob): Promise<Uint8Array<ArrayBuffer>> {
  if (typeof blob.arrayBuffer === 'function') return new Uint8Array(await blob.arrayBuffer());
  return new Promise((resolve, reject) => {
    const reader = new FileReader();
    reader.onload = () => resolve(new Uint8Array(reader.result as ArrayBuffer));
    reader.onerror = () => reject(reader.error);
    reader.readAsArrayBuffer(blob);
  });
}

/** Returns a body that `fetch` can send. The caller must set the content type. */
export const bodyOf = async (blob: Blob): Promise<BodyInit> => (typeof blob.stream === 'function' ? blob : bytesIn(blob));
