// Shows the edits of one order that a node has refused or lost. This may be their last copy, so it shows what the person had entered.

import type { RefusalCode, RefusedDocument } from 'peat-mesh';
import { useDocument } from 'peat-mesh/react';
import { Correction, correctableIn } from './correction';
import { orders } from './mesh';
import { fieldOf, labelOf, textOf } from './words';

const REASONS: Partial<Record<RefusalCode, string>> = {
  forbidden: 'You may not change this order.',
  deleted: 'Someone has deleted this order.',
  erased: 'The office has erased this order.',
  size: 'This is too large.',
  file: 'The server does not accept the photo.',
  lost: 'The server has lost this, but your device still has it.',
  overdue: 'This could not be sent for a week.',
};

export function Refused({ refusal }: { refusal: RefusedDocument }) {
  const { id, action, code, reason, fields, violations, retry, discard } = refusal;
  const correctable = correctableIn(refusal);
  const customer = useDocument(orders, action === 'attach' ? undefined : id)?.customer;
  const what = action === 'attach' ? 'A photo' : customer ? `Your work for ${customer}` : 'An order';
  const why = violations.map(({ path, message }) => `${labelOf(fieldOf(path))}: ${message}.`).join(' ') || (REASONS[code] ?? reason);
  return (
    <section role="alert" className="notice bad stack">
      <strong>{what} is not saved</strong>
      <p>{why}</p>
      <div className="entered">
        {fields.filter(({ path, value }) => String(value) !== '' && !correctable.includes(String(path[0]))).map(({ path, value }) => (
          <small key={path.join()}>{labelOf(String(path[0]))}: {textOf(value)}</small>
        ))}
      </div>
      {correctable.length > 0 ? <Correction refusal={refusal} /> : (
        <div className="row">
          {code !== 'invalid' && code !== 'erased' && <button className="primary" onClick={retry}>Send again</button>}
          <button onClick={discard}>Discard</button>
        </div>
      )}
    </section>
  );
}
