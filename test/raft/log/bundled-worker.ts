/** Bundles the log worker in memory, so that tests need no build and no TypeScript loader in every worker thread. */
import { createRequire } from 'node:module';
import { fileURLToPath, pathToFileURL } from 'node:url';
import { build } from 'esbuild';

/** Returns a `data:` URL for `openLogStorage`. `entry` is relative to this folder. */
export async function bundleWorker(entry: string): Promise<URL> {
  // A data URL cannot resolve package names, so the native addon is imported by its path.
  const addon = { path: pathToFileURL(createRequire(import.meta.url).resolve('@node-rs/crc32')).href, external: true };
  const { outputFiles } = await build({
    entryPoints: [fileURLToPath(new URL(entry, import.meta.url))],
    bundle: true,
    format: 'esm',
    platform: 'node',
    write: false,
    plugins: [{ name: 'addon', setup: ({ onResolve }) => onResolve({ filter: /^@node-rs\/crc32$/ }, () => addon) }],
  });
  const source = `${outputFiles[0]!.text}\n//# sourceURL=log-worker.js`;
  return new URL(`data:text/javascript;base64,${Buffer.from(source).toString('base64')}`);
}

export const workerUrl = await bundleWorker('../../../src/raft/log/log-worker.ts');
