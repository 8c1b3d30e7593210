import { open } from './peat-mesh.js';
import { offerProviders, signOn } from './sso.js';

navigator.serviceWorker?.register('worker.js');
const mesh = await open({ nodes: [location.origin], keep: { tasks: 'true' }, dates: true, joinEdits: true, ...signOn });
const tasks = mesh.collection('tasks');
const $ = (selector) => document.querySelector(selector);
function tag(name, properties, ...children) {
  const element = Object.assign(document.createElement(name), properties);
  element.append(...children);
  return element;
}
const button = (text, onclick) => tag('button', { onclick }, text);

mesh.status(({ user, node, needsLogin, waiting, refusedDocuments }) => {
  $('#status').textContent = `${needsLogin ? 'Scan your QR code' : node ? user : 'Offline'}, ${waiting} waiting`;
  offerProviders(needsLogin);
  const show = ({ reason, retry, discard }) => tag('li', {}, reason, button('Retry', retry), button('Discard', discard));
  $('#refused').replaceChildren(...refusedDocuments.map(show));
});

let position;
navigator.geolocation.watchPosition(({ coords }) => (position = { lat: coords.latitude, lon: coords.longitude }));
$('form').onsubmit = async (event) => {
  event.preventDefault();
  const [title, file] = [event.target.task.value, event.target.photo.files[0]];
  await tasks.create({ title, done: false, position, photo: file && (await tasks.attach(file)) });
  event.target.reset();
};

function item({ $id, $waiting, title, done, photo }) {
  const box = tag('input', { type: 'checkbox', checked: done, onchange: () => tasks.update($id, { done: box.checked }) });
  const image = tag('img', { alt: '', onload: () => URL.revokeObjectURL(image.src) });
  // Not the type of the reference: in a tab of its own, an SVG would run its scripts with the login of this app.
  if (photo) tasks.open({ ...photo, type: 'application/octet-stream' }).then((blob) => (image.src = URL.createObjectURL(blob)), () => (image.alt = 'Photo not here yet'));
  const rename = button('Rename', () => tasks.update($id, { title: prompt('Title', title) || title }));
  const past = button('History', async () => {
    const lines = (edits) => edits.map(({ by, fields }) => `${by}: ${fields.join(', ')}`).join('\n');
    past.innerText = await tasks.history($id).then(lines, (error) => error.message);
  });
  return tag('li', {}, tag('label', {}, box, title, $waiting ? ' (waiting)' : ''), image, rename, past);
}

// Each node serves the outline of the world, in tenths of a degree.
fetch('/console/world.json').then(async (world) => $('#land').setAttribute('d', (await world.json()).land));
function drawMap(places) {
  const points = places.map(({ lat, lon }) => [lon * 10, -lat * 10]);
  const [x, y] = points[0] ?? [0, 0];
  const reach = points.length ? 1.2 * Math.max(...points.map(([a, b]) => Math.hypot(a - x, b - y))) || 100 : 900;
  $('#map').setAttribute('viewBox', [x - reach, y - reach, 2 * reach, 2 * reach]);
  $('#dots').innerHTML = points.map(([a, b]) => `<circle cx="${a}" cy="${b}" r="${reach / 15}" />`).join('');
}

tasks.watch({ descending: true, limit: 100 }, ({ documents }) => {
  $('#list').replaceChildren(...documents.map(item));
  drawMap(documents.flatMap((task) => task.position ?? []));
});
