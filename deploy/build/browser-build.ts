/** What the builds of the client and of the console share. */
import { join } from 'node:path';
import type { BuildOptions, Plugin } from 'esbuild';

const browserTransport: Plugin = {
  name: 'browser-transport',
  setup: ({ onResolve }) =>
    onResolve({ filter: /^\.\/node\.ts$/ }, ({ resolveDir }) => ({ path: join(resolveDir, 'browser.ts') })),
};

/** Makes the client run in a browser. */
export const FOR_BROWSERS: BuildOptions = {
  platform: 'browser',
  format: 'esm',
  inject: ['deploy/build/buffer-shim.ts'],
  plugins: [browserTransport],
};
