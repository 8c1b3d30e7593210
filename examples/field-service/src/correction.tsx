// The form in which a person corrects the texts that a node has refused.

import type { RefusedDocument } from 'peat-mesh';
import { fieldOf, labelOf } from './words';

const TEXT_FIELDS = ['customer', 'task', 'address', 'note'];

/** Returns the fields that break the schema, as far as this form can correct them. */
export const correctableIn = ({ correct, violations }: RefusedDocument): string[] =>
  TEXT_FIELDS.filter((name) => correct && violations.some(({ path }) => fieldOf(path) === name));

export function Correction({ refusal }: { refusal: RefusedDocument }) {
  const entered = (name: string) => String(refusal.fields.find(({ path }) => path[0] === name)?.value ?? '');
  // The other fields of the refused edits are sent as they are.
  const send = (form: FormData) => refusal.correct?.([...form].map(([name, value]) => ({ path: [name], value })));
  return (
    <form className="stack" action={send} autoComplete="off">
      {correctableIn(refusal).map((name) => <label key={name}><span>{labelOf(name)}</span><textarea name={name} defaultValue={entered(name)} /></label>)}
      <div className="row">
        <button className="primary">Send correction</button>
        <button type="button" onClick={refusal.discard}>Discard</button>
      </div>
    </form>
  );
}
