// The BLAKE3 hash that names a file. Browsers lack it, and with a library the client would exceed 15 kB.

const IV = Int32Array.of(0x6a09e667, 0xbb67ae85, 0x3c6ef372, 0xa54ff53a, 0x510e527f, 0x9b05688c, 0x1f83d9ab, 0x5be0cd19);
const PERMUTATION = [2, 6, 3, 10, 7, 0, 4, 13, 1, 11, 12, 5, 9, 14, 15, 8];
const [CHUNK_START, CHUNK_END, PARENT, ROOT] = [1, 2, 4, 8];
const [BLOCK_BYTES, CHUNK_BYTES] = [64, 1024];
/** Bytes that are hashed before the page can draw again. */
const PIECE_BYTES = 1 << 20;

/** The order of the words of a block in all 7 rounds. */
const SCHEDULE = [...Array(16).keys()];
while (SCHEDULE.length < 7 * 16) SCHEDULE.push(PERMUTATION[SCHEDULE.at(-16)!]!);

const [state, block] = [new Int32Array(16), new Int32Array(16)];
const rotate = (word: number, bits: number) => (word >>> bits) | (word << (32 - bits));

/** Mixes `block` into a chaining value. */
function compress(value: Int32Array, counter: number, length: number, flags: number) {
  state.set(value);
  state.set(IV, 8);
  state.set([counter, 0, length, flags], 12);
  for (let step = 0; step < 7 * 8; step++) {
    // Each round mixes 4 columns, and then 4 diagonals.
    const a = step & 3, slope = (step >> 2) & 1;
    const b = 4 + ((a + slope) & 3), c = 8 + ((a + 2 * slope) & 3), d = 12 + ((a + 3 * slope) & 3);
    for (let half = 0; half < 2; half++) {
      state[a]! += state[b]! + block[SCHEDULE[2 * step + half]!]!;
      state[d] = rotate(state[d]! ^ state[a]!, half ? 8 : 16);
      state[c]! += state[d]!;
      state[b] = rotate(state[b]! ^ state[c]!, half ? 7 : 12);
    }
  }
  for (let at = 0; at < 8; at++) value[at] = state[at]! ^ state[at + 8]!;
}

/** Returns the chaining value of the bytes from `start` to `end`. */
async function subtree(bytes: Uint8Array, start: number, end: number, root = 0): Promise<Int32Array> {
  const value = IV.slice();
  if (end - start > CHUNK_BYTES) {
    if (end - start === PIECE_BYTES) await new Promise((resume) => setTimeout(resume));
    const middle = start + 2 ** (31 - Math.clz32(end - start - 1));
    block.set([...(await subtree(bytes, start, middle)), ...(await subtree(bytes, middle, end))]);
    compress(value, 0, BLOCK_BYTES, PARENT | root);
    return value;
  }
  for (let at = start; at === start || at < end; at += BLOCK_BYTES) {
    const length = Math.min(BLOCK_BYTES, end - at);
    block.fill(0);
    for (let byte = 0; byte < length; byte++) block[byte >> 2]! |= bytes[at + byte]! << (8 * (byte & 3));
    compress(value, start / CHUNK_BYTES, length, (at === start ? CHUNK_START : 0) | (at + length === end ? CHUNK_END | root : 0));
  }
  return value;
}

export const hex = (bytes: Iterable<number>) => Array.from(bytes, (byte) => byte.toString(16).padStart(2, '0')).join('');

export async function blake3(bytes: Uint8Array) {
  const words = await subtree(bytes, 0, bytes.length, ROOT);
  return hex([...words].flatMap((word) => [0, 8, 16, 24].map((bits) => (word >> bits) & 255)));
}
