// Starts the app from the cache, and fetches its files for the next start.

const worker = self as unknown as ServiceWorkerGlobalScope;
const FILES = ['/', '/dispatch', '/app.js', '/style.css'];
// The node answers a path without a file with index.html, if the request asks for a page.
const update = async () => (await caches.open('app')).addAll(FILES.map((path) => new Request(path, { headers: { accept: 'text/html, */*' } })));

worker.addEventListener('install', (event) => event.waitUntil(update()));
worker.addEventListener('fetch', (event) => {
  const { pathname } = new URL(event.request.url);
  if (!FILES.includes(pathname)) return;
  event.respondWith(caches.match(pathname, { ignoreVary: true }).then((file) => file ?? fetch(event.request)));
  if (event.request.mode === 'navigate') event.waitUntil(update().catch(() => {}));
});
