/** Builds `dist/`. Independent steps run in parallel, because every `npm test` waits for them. */
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { join } from 'node:path';
import { tsc } from './tsc.js';

/** Ignores the exit code of the compilation, because development needs no compiler. The script prints what failed. */
async function buildLevelDb(): Promise<void> {
  await import('./leveldb.js');
  const script = join(import.meta.dirname, '../../dist/leveldb/compile.js');
  await once(spawn(process.execPath, [script], { stdio: 'inherit' }), 'exit');
}

await Promise.all([
  buildLevelDb(),
  import('./bundle.js'),
  import('./bundle-console.js'),
  import('./bundle-client.js'),
  import('./declare-client.js'),
  tsc('-p', 'deploy/build/tsconfig.embedded.json'),
]);
await import('./link-client.js');
