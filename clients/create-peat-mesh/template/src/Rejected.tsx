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
  const { id, action, code, reason, violations, fields, edits, correct, retry, discard } = rejected;
  const title = useDocument(inspections, action === 'attach' ? undefined : id)?.title;
  const [corrections, setCorrections] = useState<RefusedField[]>([]);
  const mistakes = violations.map(({ path, message }) => `${labelOf(path.split('/')[1] ?? 'It')} ${message}.`);

  function send(event: SubmitEvent) {
    event.preventDefault();
    save(correct && corrections.length > 0 ? correct(corrections) : retry());
  }

  /** The type of the rejected value decides which input can correct it. */
  function showField({ path, value }: RefusedField) {
    const key = path.join('.');
    const others = corrections.filter((other) => other.path.join('.') !== key);
    const shown = corrections.find((other) => other.path.join('.') === key) ?? { value };
    const props = {
      label: labelOf(path[0]),
      // In a correction, `undefined` removes the field.
      onChange: (value: unknown) => setCorrections([...others, { path, value: value ?? undefined }]),
    };
    switch (correct && typeof value) {
      case 'string':
        return <TextField key={key} {...props} value={shown.value as string} multiline={/\n|.{60}/.test(`${value}`)} />;
      case 'number':
        return <NumberField key={key} {...props} value={shown.value as number} />;
      case 'boolean':
        return <Checkbox key={key} {...props} value={shown.value as boolean} />;
      default:
        return <p key={key}>{props.label}: <Value value={value} /></p>;
    }
  }

  return (
    <form className="notice bad" aria-label="Rejected edit" onSubmit={send}>
      <div role="alert">
        <h2>{title ? `Your change to “${title}”` : 'Your change'} wasn’t saved</h2>
        <p>{mistakes.join(' ') || (REASONS[code] ?? reason)}</p>
      </div>
      {action === 'attach' ? <Value value={edits[0].change} /> : fields.map(showField)}
      <div className="actions">
        {code !== 'erased' && (
          <button className="primary">{corrections.length > 0 ? 'Send correction' : 'Try again'}</button>
        )}
        <button type="button" onClick={() => save(discard())}>Discard</button>
      </div>
    </form>
  );
}
