/** Runs system commands synchronously. */
import { execFileSync } from 'node:child_process';

const TIMEOUT_MS = 30_000;
/** Programs such as `mkfs.ext4` are in directories that the PATH of a script often lacks. */
const SYSTEM_PATH = '/usr/sbin:/sbin';

/** Returns stdout. Throws with stderr on failure. */
export function command(name: string, ...args: readonly string[]): string {
  try {
    const env = { ...process.env, PATH: `${process.env['PATH']}:${SYSTEM_PATH}` };
    return execFileSync(name, args, { encoding: 'utf8', stdio: ['ignore', 'pipe', 'pipe'], timeout: TIMEOUT_MS, env });
  } catch (error) {
    if ((error as NodeJS.ErrnoException).code === 'ENOENT') throw new Error(`${name} is not installed`);
    const output = (error as { stderr?: string }).stderr?.trim() || (error as Error).message;
    throw new Error(`${name} ${args.join(' ')}: ${output}`, { cause: error });
  }
}

export function succeeds(name: string, ...args: readonly string[]): boolean {
  try {
    command(name, ...args);
    return true;
  } catch {
    return false;
  }
}
