// The types of those parts of preact.js that checked files use. Only scripts/js-lint.sh reads this file.

export function html(strings: TemplateStringsArray, ...values: unknown[]): unknown;
export function useState<T>(first: T): [T, (next: T | ((last: T) => T)) => void];
export function useEffect(effect: () => void | (() => void), inputs: unknown[]): void;
