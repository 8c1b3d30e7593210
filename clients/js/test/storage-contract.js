// What every storage must do. These cases run in Node.js and in a page, so they import nothing.
//
// Each case receives `open`, which always opens the same storage, and `breakStep`. `breakStep(n)` makes step n of the next writes fail,
// and returns a function that ends the fault and tells whether there were that many steps.

/** Describes a value with all the details that JSON would hide. */
function described(value) {
  if (typeof value === 'string') return JSON.stringify(value);
  if (typeof value !== 'object' || !value) return Object.is(value, -0) ? '-0' : String(value);
  if (ArrayBuffer.isView(value)) return `${value.constructor.name}(${[...value]} of ${value.buffer.byteLength})`;
  if (Array.isArray(value) && Object.keys(value).length === value.length) return `[${value.map(described).join(', ')}]`;
  const members = Object.entries(value).map(([name, member]) => `${JSON.stringify(name)}: ${described(member)}`);
  return `${Object.getPrototypeOf(value)?.constructor.name}{${members.join(', ')}}`;
}

function check(actual, expected, context = '') {
  if (described(actual) !== described(expected)) throw new Error(`${context}\n     got ${described(actual)}\nexpected ${described(expected)}`);
}

const bytes = (...numbers) => new Uint8Array(numbers);
const write = (storage, entries) => storage.transact(['t/unused'], () => new Map(entries));
const failureOf = (request) => request.then(() => undefined, (error) => error);

/** Checks a read and a transaction, both before and after reopening. Returns the reopened storage. */
async function checkDurable(storage, open, keys, expected, context) {
  for (const isReopened of [false, true]) {
    if (isReopened) storage = await storage.close(false).then(() => open());
    check(await storage.read(keys), expected, context);
    await storage.transact(keys, (values) => (check(values, expected, context), new Map()));
  }
  return storage;
}

/** Returns pairs of what is written and what is read back. */
export function samples() {
  const inherited = () => JSON.parse('{"__proto__": {"a": 1}, "constructor": 2}');
  const shared = { n: 1 };
  return [
    [{ base: undefined, edits: [{ base: undefined, key: 'k' }] }, { edits: [{ key: 'k' }] }],
    [Object.assign([1, undefined], { 3: 4, extra: 5 }), [1, null, null, 4]],
    [{ numbers: [NaN, Infinity, -Infinity, -0, 1e21, 5e-324] }, { numbers: [null, null, null, 0, 1e21, 5e-324] }],
    [{ at: new Date(0), never: new Date(NaN) }, { at: '1970-01-01T00:00:00.000Z', never: null }],
    [{ map: new Map([[1, 2]]), set: new Set([1]), inner: bytes(7), bare: Object.create(null) }, { map: {}, set: {}, inner: { 0: 7 }, bare: {} }],
    [{ run() {}, symbol: Symbol(), list: [() => {}], own: { toJSON: () => 1 } }, { list: [null], own: 1 }],
    [{ toJSON: 'a field', b: 1, a: null, 2: 1 }, { 2: 1, toJSON: 'a field', b: 1, a: null }],
    [{ inner: Object.assign(inherited(), { gone: undefined }) }, { inner: inherited() }],
    [{ '\ud800': '\udc00 \0 \n \u2028' }, { '\ud800': '\udc00 \0 \n \u2028' }],
    [[shared, shared], [{ n: 1 }, { n: 1 }]],
    [null, undefined],
    [NaN, undefined],
    [0, 0],
    [-0, 0],
    [false, false],
    ['', ''],
    [bytes(), bytes()],
    [bytes(1, 2, 3, 4).subarray(1, 3), bytes(2, 3)],
    [globalThis.Buffer?.from([5, 6]) ?? bytes(5, 6), bytes(5, 6)],
  ];
}

const keyOf = (at) => `t/${`${at}`.padStart(3, '0')}`;

/** Checks that the storage has these samples, both by their keys and as a list. */
function checkSamples(storage, open, pairs) {
  const listed = pairs.flatMap(([, value], at) => (value === undefined ? [] : [[keyOf(at).slice(2), value]]));
  return checkDurable(storage, open, [...pairs.map((_, at) => keyOf(at)), 't/'], [...pairs.map(([, value]) => value), listed]);
}

const BEFORE = [['bytes/gone', bytes(1)], ['bytes/replaced', bytes(2)], ['bytes/retyped', bytes(3)], ['t/changed', 1], ['t/gone', 2]];
const CHANGE = [
  ['bytes/new', bytes(4)], ['bytes/replaced', bytes(5)], ['bytes/retyped', 6], ['bytes/gone', undefined],
  ['t/changed', 7], ['t/gone', undefined], ['t/new', 8],
];
const TABLES = ['bytes/', 't/'];
const LISTED_BEFORE = [[['gone', bytes(1)], ['replaced', bytes(2)], ['retyped', bytes(3)]], [['changed', 1], ['gone', 2]]];
const LISTED_AFTER = [[['new', bytes(4)], ['replaced', bytes(5)], ['retyped', 6]], [['changed', 7], ['new', 8]]];
export const transaction = { BEFORE, CHANGE, TABLES, LISTED_BEFORE, LISTED_AFTER };

export const cases = {
  async 'a value reads back as bytes or as its JSON'({ open }) {
    const storage = await open();
    await write(storage, samples().map(([value], at) => [keyOf(at), value]));
    return checkSamples(storage, open, samples());
  },

  async '0.7 reads what was stored'({ open, openOld }) {
    const storage = await open();
    for (const entries of [BEFORE, CHANGE, [['zero/a', 0]]]) await write(storage, entries);
    await storage.close(false);
    const old = await openOld();
    check(await old.read([...CHANGE.map(([key]) => key), 'zero/a']), [...CHANGE.map(([, value]) => value), 0]);
    return old;
  },

  async 'a list has exactly the keys with its prefix, in the order of their code units'({ open }) {
    const names = ['', '0', 'B', 'a', 'a/b', 'x'.repeat(300), 'é', '\ud800', '😀', '\uffff', '\uffff\uffff', '\uffffa'].sort().map((name) => `c/${name}.`);
    const storage = await open();
    const outside = ['t/c', 't/c.', 't/c0', 't/d/a', 'tt/c/a'].map((key) => [key, 1]);
    await write(storage, [...outside, ...names.flatMap((name, at) => [[`t/${name}`, at + 1], [`bytes/${name}`, bytes(at)]]).reverse()]);
    const expected = [names.map((name, at) => [name, at + 1]), names.map((name, at) => [name, bytes(at)]), [], undefined];
    return checkDurable(storage, open, ['t/c/', 'bytes/', 'none/', 't/none'], expected);
  },

  async 'a read may have no keys, or many keys with gaps and repeats'({ open }) {
    const storage = await open();
    check(await storage.read([]), []);
    const numbers = Array.from({ length: 200 }, (_, n) => n);
    await write(storage, numbers.filter((n) => n % 3).map((n) => [keyOf(n), { n, gone: undefined }]));
    for (const wanted of [[...numbers, 1].reverse(), numbers.filter((n) => n % 2)]) {
      check(await storage.read(wanted.map(keyOf)), wanted.map((n) => (n % 3 ? { n } : undefined)));
    }
    return storage;
  },

  async 'changing a written or read object changes nothing else'({ open }) {
    const storage = await open();
    const [shared, content] = [{ n: 1 }, bytes(1)];
    await storage.transact([], () => {
      // This runs while the transaction is still under way.
      queueMicrotask(() => queueMicrotask(() => (shared.n = content[0] = 9)));
      return new Map([['t/a', [shared, shared]], ['bytes/a', content]]);
    });
    const keys = ['t/a', 't/a', 't/', 'bytes/a'];
    const value = [{ n: 1 }, { n: 1 }];
    const expected = [value, value, [['a', value]], bytes(1)];
    function spoil([first, second, list, file]) {
      first[0].n = file[0] = 9;
      check([first[1], second, list[0][1]], [{ n: 1 }, value, value]);
      list[0][1].pop();
      return new Map();
    }
    spoil(await storage.read(keys));
    await storage.transact(keys, spoil);
    return checkDurable(storage, open, keys, expected);
  },

  async 'nothing remains of a transaction whose change throws, or has a value that cannot be stored'({ open }) {
    let storage = await open();
    await write(storage, BEFORE);
    const thrown = new Error('from the app');
    check((await failureOf(storage.transact(TABLES, () => { throw thrown; }))) === thrown, true);
    const circle = {};
    circle.self = circle;
    for (const [value, name] of [[{ n: 1n }, 'TypeError'], [circle, 'RangeError']]) {
      check((await failureOf(write(storage, [...CHANGE, ['t/wrong', value]])))?.name, name);
      storage = await checkDurable(storage, open, TABLES, LISTED_BEFORE);
    }
    return storage;
  },

  async 'a transaction remains whole or not at all, whichever step of writing fails'({ open, breakStep }) {
    let [storage, failures] = [await open(), 0];
    for (let step = 0, isReached = true; isReached; step++) {
      await write(storage, [...CHANGE.map(([key]) => [key, undefined]), ...BEFORE]);
      const repair = breakStep(step);
      const error = await failureOf(write(storage, CHANGE));
      isReached = repair();
      if (error) check([++failures, error.name === 'QuotaExceededError' || error.code === 'ENOSPC'], [failures, true], `${error}`);
      storage = await checkDurable(storage, open, TABLES, error ? LISTED_BEFORE : LISTED_AFTER, `step ${step}`);
    }
    check(failures > 2, true, 'too few steps have failed');
    return storage;
  },

  async 'closing completes earlier requests in their order, and rejects later ones'({ open }) {
    let storage = await open();
    const count = () => storage.transact(['t/n'], ([n = 0]) => new Map([['t/n', n + 1]]));
    const requests = [count(), storage.read(['t/n']), count(), storage.close(false), storage.close(false)];
    for (const late of [failureOf(storage.read(['t/n'])), failureOf(count())]) check((await late)?.message, 'the copy is closed');
    check((await Promise.all(requests))[1], [1]);
    storage = await open();
    check(await storage.read(['t/n']), [2]);
    await storage.close(true);
    return checkDurable(await open(), open, ['t/'], [[]]);
  },
};

/** The `breakStep` of IndexedDB. Even steps fail in the call of a write, and odd steps after its request has succeeded. */
export function breakIndexedDbStep(step) {
  const { put, delete: remove } = IDBObjectStore.prototype;
  const full = new DOMException('the disk is full', 'QuotaExceededError');
  let left = step;
  const breaking = (method) => function (...parameters) {
    if (left-- === 0) throw full;
    const request = method.apply(this, parameters);
    if (left-- === 0) request.onsuccess = () => Object.defineProperty(this.transaction, 'error', { get: () => full, set() {} }).abort();
    return request;
  };
  Object.assign(IDBObjectStore.prototype, { put: breaking(put), delete: breaking(remove) });
  return () => (Object.assign(IDBObjectStore.prototype, { put, delete: remove }), left < 0);
}
