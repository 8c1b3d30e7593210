// Turns names, fields and values into words for people.

const LABELS: Record<string, string> = { state: 'Status', photos: 'Photo', cargo_celsius: 'Cargo in °C' };

/** Returns `Truck 7` for `truck-7`. */
export const nameOf = (name: string) => name.charAt(0).toUpperCase() + name.slice(1).replaceAll('-', ' ');

/** Returns the field of an order in the path of a conflict (`doc.photos[-]`) or of a violation (`/photos/0`). */
export const fieldOf = (path: string) => path.match(/^(?:doc\.|\/)(\w+)/)?.[1] ?? 'order';

export const labelOf = (field: string) => LABELS[field] ?? nameOf(field);

export function timeOf(time: Date) {
  const isToday = time.toDateString() === new Date().toDateString();
  return time.toLocaleString([], { ...(!isToday && { month: 'short', day: 'numeric' }), hour: 'numeric', minute: '2-digit' });
}

export function textOf(value: unknown) {
  if (value instanceof Date) return timeOf(value);
  if (typeof value === 'string' && value) return `“${value}”`;
  if (value instanceof Object) return 'name' in value ? String(value.name) : JSON.stringify(value);
  return String(value ?? '') || 'empty';
}
