// Starts the app from the cache, and fetches its files for the next start.
const FILES = ['/', '/app.js', '/sso.js', '/peat-mesh.js', '/console/world.json'];
const update = () => caches.open('app').then((cache) => cache.addAll(FILES));

addEventListener('install', (event) => event.waitUntil(update()));
addEventListener('fetch', (event) => {
  const { pathname } = new URL(event.request.url);
  if (FILES.includes(pathname)) event.respondWith(caches.match(pathname).then((file) => file ?? fetch(event.request)));
  if (pathname === '/') event.waitUntil(update().catch(() => {}));
});
