/** What the builds of the client and of the console share. */
import { readdirSync, readFileSync } from 'node:fs';
import { join } from 'node:path';
import type { BuildOptions, Plugin } from 'esbuild';

const ROOT = join(import.meta.dirname, '../..');

const browserTransport: Plugin = {
  name: 'browser-transport',
  setup: ({ onResolve }) =>
    onResolve({ filter: /^\.\/node\.js$/ }, ({ resolveDir }) => ({ path: join(resolveDir, 'browser.ts') })),
};

/** Makes the client run in a browser. */
export const FOR_BROWSERS: BuildOptions = {
  platform: 'browser',
  format: 'esm',
  inject: ['deploy/build/buffer-shim.ts'],
  plugins: [browserTransport],
};

/** Returns the licenses of the packages that these files belong to. */
export function licensesOf(files: readonly string[]): string {
  const packages = new Set(files.flatMap((file) => file.match(/^.*node_modules\/(?:@[^/]+\/)?[^/]+/) ?? []));
  const notices = [...packages].sort().map((directory) => {
    const names = readdirSync(join(ROOT, directory));
    const file = names.find((name) => /^licen[sc]e/i.test(name)) ?? names.find((name) => /^readme/i.test(name));
    return `=== ${directory} ===\n\n${readFileSync(join(ROOT, directory, file ?? 'package.json'), 'utf8')}`;
  });
  return notices.join('\n');
}
