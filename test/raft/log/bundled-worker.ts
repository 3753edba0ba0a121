/** Bundles the log worker in memory, so that tests need no build and no TypeScript loader in every worker thread. */
import { fileURLToPath } from 'node:url';
import { build } from 'esbuild';

/** Returns a `data:` URL for `openLogStorage`. `entry` is relative to this folder. */
export async function bundleWorker(entry: string): Promise<URL> {
  const { outputFiles } = await build({
    entryPoints: [fileURLToPath(new URL(entry, import.meta.url))],
    bundle: true,
    format: 'esm',
    platform: 'node',
    write: false,
    // The native CRC library cannot be found from a data URL.
    define: { 'import.meta.url': JSON.stringify(import.meta.url) },
  });
  const source = `${outputFiles[0]!.text}\n//# sourceURL=log-worker.js`;
  return new URL(`data:text/javascript;base64,${Buffer.from(source).toString('base64')}`);
}

export const workerUrl = await bundleWorker('../../../src/raft/log/log-worker.ts');
