/** Runs the TypeScript compiler, which has no stable programming interface. */
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { join } from 'node:path';

const ROOT = join(import.meta.dirname, '../..');

/** Runs in the repository's root, and rejects if the compiler reports an error. */
export async function tsc(...args: string[]): Promise<void> {
  const program = join(ROOT, 'node_modules/typescript/bin/tsc');
  const [code] = await once(spawn(process.execPath, [program, ...args], { cwd: ROOT, stdio: 'inherit' }), 'exit');
  if (code !== 0) throw new Error(`tsc ${args.join(' ')} failed`);
}
