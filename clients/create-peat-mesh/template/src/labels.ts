/** Turns the name of a field into a label, such as `dueDate` into "Due date". */
export function labelOf(field: string | number) {
  const words = String(field).replace(/[A-Z]/g, ' $&').replaceAll('_', ' ').toLowerCase();
  return words.charAt(0).toUpperCase() + words.slice(1);
}
