/** Builds `dist/`. Independent steps run in parallel, because every `npm test` waits for them. */
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { join } from 'node:path';
import { tsc } from './tsc.ts';

/** Ignores the exit code of the compilation, because development needs no compiler. The script prints what failed. */
async function buildLevelDb(): Promise<void> {
  await import('./leveldb.ts');
  const script = join(import.meta.dirname, '../../dist/leveldb/compile.js');
  await once(spawn(process.execPath, [script], { stdio: 'inherit' }), 'exit');
}

await Promise.all([
  buildLevelDb(),
  import('./bundle.ts'),
  import('./bundle-console.ts'),
  import('./bundle-client.ts'),
  import('./declare-client.ts'),
  tsc('-p', 'deploy/build/tsconfig.embedded.json'),
]);
await import('./link-client.ts');
