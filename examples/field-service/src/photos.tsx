// Shows the photos of an order.

import type { File } from 'peat-mesh';
import { useFile } from 'peat-mesh/react';
import { orders } from './mesh';

function Photo({ file }: { file: File }) {
  const url = useFile(orders, file);
  if (!url) return <small className="photo">Photo is loading</small>;
  return <a className="row" href={url} target="_blank"><img className="photo" src={url} alt={file.name} /></a>;
}

export function Photos({ files = [] }: { files?: File[] }) {
  return files.length > 0 && <div className="row wrap">{files.map((file, at) => <Photo key={at} file={file} />)}</div>;
}
