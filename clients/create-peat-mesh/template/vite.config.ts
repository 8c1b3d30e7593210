import react from '@vitejs/plugin-react';
import { peatMesh } from 'peat-mesh/vite';
import { defineConfig } from 'vite';
import { VitePWA } from 'vite-plugin-pwa';

export default defineConfig({
  plugins: [
    react(),
    // Starts a node for development, and prints a login link for each user in test-users.yaml.
    peatMesh(),
    // Adds a service worker to the build, so that the app starts offline.
    VitePWA({
      // src/updates.ts decides when a page switches to a new version.
      registerType: 'autoUpdate',
      workbox: {
        // These paths belong to the node, so the service worker must not answer with the app.
        navigateFallbackDenylist: [/^\/(api|console|metrics)([/?]|$)/],
      },
      includeAssets: ['icon.svg'],
      manifest: {
        name: 'Inspections',
        short_name: 'Inspections',
        theme_color: '#14532d',
        background_color: '#f4f6f3',
        icons: [
          { src: 'icon-192.png', sizes: '192x192', type: 'image/png' },
          { src: 'icon-512.png', sizes: '512x512', type: 'image/png' },
        ],
      },
    }),
  ],
});
