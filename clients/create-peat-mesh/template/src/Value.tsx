// Shows any field of an inspection, so that rejected edits and conflicts also work for new fields.

import type { File } from 'peat-mesh';
import { Photo } from './Photos';

export function Value({ value }: { value: unknown }) {
  if (value === undefined || value === null || value === '') return <em>empty</em>;
  if (typeof value === 'boolean') return value ? 'Yes' : 'No';
  if (typeof value !== 'object') return String(value);
  if (Array.isArray(value)) return value.map((item, index) => <span key={index}><Value value={item} /> </span>);
  return '$blob' in value ? <Photo file={value as File} /> : JSON.stringify(value);
}
