// Labeled inputs that report every change.

import { type ChangeEvent, useState } from 'react';

interface Props<T> {
  label: string;
  value: T | undefined;
  onChange(value: T): void;
}

/**
 * Shows what the person is typing until they leave the input. Otherwise, a rejected edit or a
 * colleague's change would replace the text in the middle of a word.
 */
function useTyping(value: string, onChange: (text: string) => void) {
  const [typed, setTyped] = useState<string>();
  return {
    value: typed ?? value,
    onBlur: () => setTyped(undefined),
    onChange({ target }: ChangeEvent<HTMLInputElement | HTMLTextAreaElement>) {
      setTyped(target.value);
      // Half a number, such as "-", would otherwise look like an empty input.
      if (!target.validity.badInput) onChange(target.value);
    },
  };
}

export function TextField({ label, value = '', onChange, multiline }: Props<string> & { multiline?: boolean }) {
  const typing = useTyping(value, onChange);
  return <label>{label} {multiline ? <textarea rows={3} {...typing} /> : <input {...typing} />}</label>;
}

/** Reports `null` for an empty input, which makes `update` remove the field. */
export function NumberField({ label, value, onChange }: Props<number | null>) {
  const typing = useTyping(String(value ?? ''), (text) => onChange(text === '' ? null : Number(text)));
  return <label>{label} <input type="number" step="any" {...typing} /></label>;
}

export function Checkbox({ label, value = false, onChange }: Props<boolean>) {
  return (
    <label className="checkbox">
      <input type="checkbox" checked={value} onChange={({ target }) => onChange(target.checked)} /> {label}
    </label>
  );
}
