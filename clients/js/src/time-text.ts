// Reads the text of a time exactly as a node does. `Date.parse` takes other texts, and differs among browsers.

const MONTHS = 'january february march april may june july august september october november december'.split(' ');
const WEEKDAYS = 'monday tuesday wednesday thursday friday saturday sunday'.split(' ');
/** A time has a year from 0 to this one, in UTC. */
const YEAR_MAX = 9999;

/** Returns the milliseconds since 1970; `undefined` if the time does not exist, or lacks its offset from UTC. */
export function timeOf(text: string): number | undefined {
  // `trim` has other spaces than Unicode.
  let rest = /\P{space}(.*\P{space})?/su.exec(text)?.[0] ?? '';

  /** Removes a match from the beginning of the rest. Without a match, the result is empty. */
  function take(pattern: RegExp): (string | undefined)[] {
    const found = pattern.exec(rest) ?? [];
    rest = rest.slice(found[0]?.length);
    return found;
  }

  /** Takes at least three letters of a name. Returns its position from 1, or 0. */
  function takeName(names: string[]): number {
    const word = /^[a-z]{3,}/i.exec(rest)?.[0].toLowerCase();
    const position = names.findIndex((name) => word && name.startsWith(word)) + 1;
    if (position) take(/^[a-z]{3,}/i);
    return position;
  }

  /** Takes an offset, in minutes; `NaN` if it is not valid. After a name, as in `GMT+1`, the hours can have one digit. */
  function takeOffset(zone?: string): number | undefined {
    const [, sign, hours, minutes = 0] = take(/^([+-])(\d\d?)(?::?([0-5]\d))?/);
    if (hours) return +hours < 24 && (zone || hours[1]) ? +`${sign}${+hours * 60 + +minutes}` : NaN;
  }

  const date: (string | number | undefined)[] = take(/^(?=\d{8}|\d{4}[-/.])(\d{4})([-/.]?)(\d\d?)\2(\d\d?)([t ])/i);
  let [, year, , month, day] = date;
  if (!year) [, day, month, year] = take(/^(\d\d?)\.(\d\d?)\.(\d{4})[ ,] */);
  if (!year) {
    takeName(WEEKDAYS);
    day = take(/^[ ,./-]*(\d\d?)?[ ,./-]*/)[1];
    month = takeName(MONTHS);
    if (!month) return;
    day ??= take(/^[ ,./-]*(\d\d?)/)[1];
    const gap = take(/^[ ,./-] *(\d{4})?[ ,:]*(at )?/i);
    if (!gap[0]) return;
    year = gap[1];
  }

  const [, hour = NaN, , minute = NaN, second = 0, fraction = '', half, afternoon] = take(/^(\d\d|\d(?=:))(:?)([0-5]\d)(?:\2(\d\d)(?:[.,](\d{1,3})\d*)?)?([ \u202f](?:a|(p))m)?/i);
  year ??= take(/^ *(\d{4})/)[1];
  // A URL turns the plus sign into a space.
  if (date[5] === 'T') rest = rest.replace(/^ (?=[01]\d:\d\d$)/, '+');
  const zone = take(/^ *(z|utc|gmt)?/i)[1];
  const offset = takeOffset(zone);
  // Go adds the name of the zone, or repeats the offset.
  if (offset === undefined ? !zone : take(/^ [A-Z]*/)[0] && !Object.is(takeOffset() ?? offset, offset)) return;
  year ??= take(/^ *(\d{4})/)[1];
  if (!/^[\t\n\f\r ]*(\(.*\)|\[.*\])?$/s.test(rest) || +second > 60 || (half ? +hour < 1 || +hour > 12 : +hour > 23)) return;

  // `Date.UTC` would move the years before 100. A missing part makes the date invalid, and a day that does not exist changes the month.
  const time = new Date(0);
  time.setUTCFullYear(+year!, +month! - 1, +day!);
  if (time.getUTCMonth() !== +month! - 1) return;
  time.setUTCHours(half ? (+hour % 12) + (afternoon ? 12 : 0) : +hour, +minute - (offset ?? 0), +second, +fraction.padEnd(3, '0'));
  if (time.getUTCFullYear() >= 0 && time.getUTCFullYear() <= YEAR_MAX) return +time;
}
