// Reads the text of an `order`, such as `doc.depot,-timestamp(doc.due)`.

/** `path` has the keys and list positions of a field, and is empty for the id. */
export type OrderPart = [path: (string | number)[], isDescending: boolean, isTime: boolean];

/** The limits of a node. */
const PARTS_COUNT_MAX = 4;
const PATH_LEVELS_MAX = 64;

/** A text in quotes, raw or with escapes; a name or number; or any other character. */
const TOKEN = /r(['"]).*?\1|(['"])(?:\\.|[^\\])*?\2|\w+|\P{space}/gsu;
const ESCAPE = /\\(x..|u.{4}|U.{8}|.)/gs;
/** The client adds these fields, so it cannot see what a node has in them. */
const MARK = /^\$(id|waiting|nodes|ahead|hasConflicts|expiresAt)$/;

/** Throws a `TypeError` for a mistake, and for an expression that only a node can evaluate. */
export function partsOf(order: string): OrderPart[] {
  const tokens: string[] = `${order}`.match(TOKEN) ?? [];
  const accept = (token: string): boolean => tokens[0] === token && !!tokens.shift();
  const expect = (pattern: RegExp): string => (pattern.test(tokens[0] ?? '') ? tokens.shift()! : refuse());

  function refuse(found = tokens[0] ?? 'end'): never {
    throw new TypeError(`unexpected ${found} in the order "${order}"; watch takes up to ${PARTS_COUNT_MAX} fields, as in doc.a['b c'],-timestamp(doc.at),id; use search for other expressions`);
  }

  function unescaped(escape: string, code: string): string {
    const point = +`0x${code.slice(1)}`;
    const isCharacter = /^\w+$/.test(code) && (point < 0xd800 || (point > 0xdfff && point < 0x110000));
    return isCharacter ? String.fromCodePoint(point) : ('\x07\b\t\n\v\f\r\\\'"`?'['abtnvfr\\\'"`?'.indexOf(code)] ?? refuse(escape));
  }

  function step(): string | number {
    if (expect(/^[.[]/) === '.') return expect(/^(?!\d)\w+$/);
    const token = expect(/^\d+$|^r?['"]./s);
    expect(/^]/);
    return +token >= 0 ? +token : token[0] === 'r' ? token.slice(2, -1) : token.slice(1, -1).replace(ESCAPE, unescaped);
  }

  const parts: OrderPart[] = [];
  do {
    const part: OrderPart = [[], accept('-'), accept('timestamp')];
    const [path, , isTime] = part;
    if (isTime) expect(/^\(/);
    if (expect(/^(id|doc)$/) === 'doc') {
      do path.push(step());
      while (path.length < PATH_LEVELS_MAX && /^[.[]/.test(tokens[0] ?? ''));
    }
    if (MARK.test(`${path[0]}`)) refuse(`${path[0]}`);
    if (isTime) expect(/^\)/);
    parts.push(part);
  } while (parts.length < PARTS_COUNT_MAX && accept(','));
  expect(/^$/);
  return parts;
}
