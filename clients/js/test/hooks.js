// Runs a hook of React in this process.

import { JSDOM } from 'jsdom';
import { StrictMode, createElement } from 'react';
import { createRoot } from 'react-dom/client';

// React needs only this global to render. With a global `document`, the client would take the process for a page.
globalThis.window = globalThis;
const { document } = new JSDOM().window;

/** Renders `useValue(props)` until the test ends. `values` collects the result of each render, and `render` sets other props. */
export function renderHook(t, useValue, first = {}) {
  const [root, values] = [createRoot(document.createElement('div')), []];
  const Probe = (props) => void values.push(useValue(props));
  const render = (props) => root.render(createElement(StrictMode, null, createElement(Probe, props)));
  render(first);
  t.after(() => root.unmount());
  return { values, render, last: () => values.at(-1) };
}
