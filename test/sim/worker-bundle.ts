/**
 * What a worker runs is one bundle: tsx, which serves elsewhere, gives every closure its name when it is made, and that
 * costs a tenth of the time here.
 */
import { join } from 'node:path';
import type { BuildOptions } from 'esbuild';

const ROOT = join(import.meta.dirname, '..', '..');

export const WORKER_BUNDLE = {
  absWorkingDir: ROOT,
  entryPoints: ['test/sim/worker.ts'],
  bundle: true,
  platform: 'node',
  format: 'esm',
  packages: 'external',
  target: 'node20',
  logLevel: 'error',
  // As globals they are looked up at each use, `Buffer` through a getter.
  banner: { js: "import { Buffer } from 'node:buffer'; import { setImmediate } from 'node:timers';" },
} as const satisfies BuildOptions;
