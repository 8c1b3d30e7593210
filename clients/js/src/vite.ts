// The entry `peat-mesh/vite`: a plugin that runs `peat-mesh-node dev` together with Vite's dev server or its preview.

import { resolve } from 'node:path';
import type { Plugin, PreviewServer, UserConfig, ViteDevServer } from 'vite';
import { findProgram } from './child/program.js';
import { warnOfUnknown } from './options/unknown.js';
import { useNode } from './vite/dev-node.js';
import { linkLines } from './vite/links.js';
import { keepPort, type Listening } from './vite/port.js';
import { PRIVATE_PATH, rejectPrivateModule, rejectPrivateUrls } from './vite/private-folder.js';
import { proxyTo, respondWhile } from './vite/proxy.js';

export interface PluginOptions {
  /** The path of `peat-mesh-node`, relative to Vite's root. Default: the binary in the npm package for this platform, or else the one on `PATH`. */
  program?: string;
}

/**
 * Starts a development node in Vite's root, proxies `/api` and `/console` to it, and prints a login link for each test user.
 * Pass `import.meta.env.PEAT_MESH_COPY` to `open` as `name`, so that the app starts empty after `vite -- --fresh`.
 */
export function peatMesh(options: PluginOptions = {}): Plugin {
  warnOfUnknown('peatMesh', options, { program: true });
  let chosen: Record<Listening['kind'], Listening['chosen']> = { server: {}, preview: {} };

  async function attach(server: ViteDevServer | PreviewServer, kind: Listening['kind']): Promise<void> {
    const { config, httpServer } = server;
    const { root, logger } = config;
    server.middlewares.use(rejectPrivateUrls);
    // Vitest runs a dev server with the app's config. Tests start their own nodes.
    if (config.plugins.some(({ name }) => /^vitest(:|$)/.test(name))) return;
    if (!httpServer) return logger.warn('peat-mesh: no node starts in middleware mode; run `peat-mesh-node dev` yourself');

    function printLinks(): void {
      if (httpServer?.listening && server.resolvedUrls) logger.info(linkLines(node.report(), server.resolvedUrls, kind === 'preview').join('\n'));
    }
    let isDead = false;
    const node = await useNode(root, options.program === undefined ? findProgram(root) : resolve(root, options.program), {
      onUsers: printLinks,
      onDeath(cause) {
        isDead = true;
        logger.error(`peat-mesh: the app is offline until you restart Vite, because ${cause}`);
      },
    });
    server.middlewares.use(respondWhile(() => isDead));
    const { close, printUrls } = server;
    server.close = () => close.call(server).finally(node.release);
    // A restart closes the old server without calling `close`.
    httpServer.once('close', node.release);
    server.printUrls = () => {
      printUrls.call(server);
      printLinks();
    };

    // Vite reads these settings only after this hook. An earlier hook would also start a node for tools that merely load the config.
    const { url, id, folder } = node.report();
    config.env.PEAT_MESH_COPY = `peat-mesh-dev-${id}`;
    config[kind].proxy = { ...config[kind].proxy, ...proxyTo(url) };
    keepPort(folder, { kind, httpServer, options: config[kind], chosen: chosen[kind], logger });
  }

  return {
    name: 'peat-mesh',
    config: {
      order: 'post',
      handler({ server, preview, clearScreen }, { command }): UserConfig | undefined {
        if (command !== 'serve') return;
        chosen = {
          server: { port: server?.port, strictPort: server?.strictPort },
          preview: { port: preview?.port, strictPort: preview?.strictPort ?? server?.strictPort },
        };
        return {
          // Clearing the terminal would remove the links and the node's messages.
          clearScreen: clearScreen ?? false,
          server: server?.watch === null ? {} : { watch: { ignored: [PRIVATE_PATH] } },
        };
      },
    },
    load: { order: 'pre', filter: { id: PRIVATE_PATH }, handler: rejectPrivateModule },
    configureServer: { order: 'pre', handler: (server) => attach(server, 'server') },
    configurePreviewServer: { order: 'pre', handler: (server) => attach(server, 'preview') },
  };
}
