// The node can reject an edit hours after it was made. The edit then disappears from the document,
// and this card holds the only copy of what the person entered.

import type { RefusalCode, RefusedDocument, RefusedField } from 'peat-mesh';
import { useDocument } from 'peat-mesh/react';
import { type SubmitEvent, useState } from 'react';
import { Checkbox, NumberField, TextField } from './Fields';
import { labelOf } from './labels';
import { inspections } from './mesh';
import { save } from './saving';
import { Value } from './Value';

const REASONS: Partial<Record<RefusalCode, string>> = {
  forbidden: 'You don’t have permission to make this change.',
  deleted: 'This inspection doesn’t exist anymore.',
  erased: 'An administrator has erased this inspection.',
  size: 'This change is too large.',
  file: 'The server didn’t accept the photo.',
  lost: 'The server has lost this change, but this device still has it.',
  overdue: 'This change couldn’t be sent for a week.',
};

export function Rejected({ rejected }: { rejected: RefusedDocument }) {
  const { id, action, code, reason, violations, fields, correct, retry, discard } = rejected;
  const title = useDocument(inspections, action === 'attach' ? undefined : id)?.title;
  const [corrections, setCorrections] = useState<RefusedField[]>([]);
  const mistakes = violations.map(({ path, message }) => `${labelOf(path.split('/')[1] ?? 'It')} ${message}.`);

  function send(event: SubmitEvent) {
    event.preventDefault();
    save(correct && corrections.length > 0 ? correct(corrections) : retry());
  }

  function showField({ path, value }: RefusedField) {
    const key = path.join('.');
    const label = labelOf(path[0]);
    const others = corrections.filter((other) => other.path.join('.') !== key);
    const shown = (corrections.find((other) => !others.includes(other)) ?? { value }).value;
    const onChange = (value: unknown) => setCorrections([...others, { path, value: value ?? undefined }]);
    switch (correct && typeof value) {
      case 'string':
        return <TextField key={key} label={label} value={shown as string} onChange={onChange} multiline={/\n|.{60}/.test(String(value))} />;
      case 'number':
        return <NumberField key={key} label={label} value={shown as number} onChange={onChange} />;
      case 'boolean':
        return <Checkbox key={key} label={label} value={shown as boolean} onChange={onChange} />;
      default:
        return <p key={key}>{label}: <Value value={value} /></p>;
    }
  }

  return (
    <form className="notice bad" aria-label="Rejected edit" onSubmit={send}>
      <div role="alert">
        <h2>{title ? `Your change to “${title}”` : 'Your change'} wasn’t saved</h2>
        <p>{mistakes.join(' ') || (REASONS[code] ?? reason)}</p>
      </div>
      {fields.map(showField)}
      <div className="actions">
        {code !== 'erased' && <button className="primary">{corrections.length > 0 ? 'Send correction' : 'Try again'}</button>}
        <button type="button" onClick={() => save(discard())}>Discard</button>
      </div>
    </form>
  );
}
