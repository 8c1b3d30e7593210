import type { Doc, File } from 'peat-mesh';
import { useFile } from 'peat-mesh/react';
import type { ChangeEvent } from 'react';
import { type Inspection, inspections } from './mesh';
import { save } from './saving';

export function Photo({ file }: { file: File }) {
  const url = useFile(inspections, file);
  if (!url) return <small className="photo">Not downloaded yet</small>;
  return <a href={url} target="_blank"><img className="photo" src={url} alt={file.name ?? 'Photo'} /></a>;
}

export function Photos({ inspection }: { inspection: Doc<Inspection> }) {
  function add({ target }: ChangeEvent<HTMLInputElement>) {
    const photo = target.files?.[0];
    target.value = '';
    // `append` keeps both photos if two people add one at the same time. `update` could drop one.
    if (photo) save(inspections.attach(photo).then((file) => inspections.append(inspection.$id, 'photos', file)));
  }

  return (
    <fieldset>
      <legend>Photos</legend>
      <div className="photos">
        {inspection.photos?.map((file, index) => <Photo key={index} file={file} />)}
        <label className="photo add">
          Add a photo <input type="file" accept="image/*" onChange={add} />
        </label>
      </div>
    </fieldset>
  );
}
