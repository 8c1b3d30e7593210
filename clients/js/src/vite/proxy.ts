// Serves the node's API and console on the origin of the app.

import type { ProxyOptions } from 'vite';

/** A plain prefix would also take files of the app, such as `/api.ts`. */
export const NODE_PATHS = /^\/(api|console)([/?]|$)/;

export function proxyTo(target: string): Record<string, ProxyOptions> {
  return {
    // `Host` and `Origin` must arrive unchanged, because the node compares them to reject the pages of other origins.
    [NODE_PATHS.source]: {
      target,
      ws: true,
      configure(proxy) {
        // Vite lets every page on localhost read its responses. For the node's responses, that is the node's decision.
        proxy.on('proxyRes', (_answer, _request, response) => {
          if (!response.headersSent) response.removeHeader('access-control-allow-origin');
        });
      },
    },
  };
}
