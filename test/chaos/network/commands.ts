/** Runs system commands synchronously. */
import { execFileSync } from 'node:child_process';

const TIMEOUT_MS = 10_000;

/** Returns stdout. Throws with stderr on failure. */
export function command(name: string, ...args: readonly string[]): string {
  try {
    return execFileSync(name, args, { encoding: 'utf8', stdio: ['ignore', 'pipe', 'pipe'], timeout: TIMEOUT_MS });
  } catch (error) {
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
