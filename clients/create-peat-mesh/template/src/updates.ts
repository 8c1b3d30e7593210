// Registers the service worker, and switches to a new version when that loses nobody's input.

import { registerSW } from 'virtual:pwa-register';
import { afterSaving } from './saving';

const CHECK_EVERY_MS = 60 * 60 * 1000;

// A reload would drop the photo that someone is taking or choosing.
let isPickingFile = false;
for (const type of ['click', 'change', 'cancel']) {
  addEventListener(type, ({ target }) => {
    if (target instanceof HTMLInputElement && target.type === 'file') isPickingFile = type === 'click';
  }, true);
}

// A form holds unsaved input from its first change until it is reset or leaves the page.
const changedForms = new WeakSet<Element>();
addEventListener('input', ({ target }) => {
  const form = (target as Element).closest('form');
  if (form) changedForms.add(form);
}, true);
addEventListener('reset', ({ target }) => changedForms.delete(target as Element), true);

function isIdle() {
  const isTyping = !document.hidden && document.activeElement?.matches(':read-write');
  return !isTyping && !isPickingFile && ![...document.forms].some((form) => changedForms.has(form));
}

function reload() {
  // The page stays visible until the new one arrives, and must not take input in the meantime.
  document.body.inert = true;
  location.reload();
}

registerSW({
  immediate: true,
  // Every open tab gets this call, whichever of them has found the new version.
  onNeedReload: () => afterSaving(reload, isIdle),
  // Browsers look for a new version when a page loads, but an installed app stays open for days.
  onRegisteredSW(_url, registration) {
    // The check fails while the device is offline, and the next one makes up for it.
    const check = () => registration?.update().catch(() => {});
    setInterval(check, CHECK_EVERY_MS);
    addEventListener('online', check);
    document.addEventListener('visibilitychange', check);
  },
});
