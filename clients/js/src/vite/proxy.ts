// Serves the node's API and console on the origin of the app.

import type { Connect, ProxyOptions } from 'vite';

/** A plain prefix would also take files of the app, such as `/api.ts`. */
const NODE_PATHS = /^\/(api|console)([/?]|$)/;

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

/** Responds for a node that has died. The proxy would log a stack trace for each retry of the app, and bury the message about the node. */
export function respondWhile(isDead: () => boolean): Connect.NextHandleFunction {
  return (request, response, next) => (isDead() && NODE_PATHS.test(request.url ?? '') ? response.writeHead(502).end() : next());
}
