// Shows the photos of an order.

import type { File } from 'peat-mesh';
import { useFile } from 'peat-mesh/react';
import { orders } from './mesh';

function Photo({ file }: { file: File }) {
  const url = useFile(orders, file);
  return url ? <img src={url} alt={file.name} /> : <span>Photo not here yet. </span>;
}

export const Photos = ({ files = [] }: { files?: File[] }) => <div>{files.map((file, at) => <Photo key={at} file={file} />)}</div>;
