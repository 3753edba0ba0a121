/** Runs the built `quorate chaos` as a child process. */
import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import { PROGRAM } from '../e2e/support/program.ts';
import { cleanEnvironment } from '../kv/cli/run-cli.ts';
import { Child } from '../support/child.ts';

/** The recovery limit is relaxed, because the machine may be loaded. */
export const RELAXED = '--limit=60s';

export const startChaos = (args: readonly string[], env: NodeJS.ProcessEnv = {}): Child =>
  new Child(process.execPath, [PROGRAM, 'chaos', ...args], { env: { ...cleanEnvironment(), ...env } });

export async function chaos(...call: Parameters<typeof startChaos>) {
  const child = startChaos(...call);
  return { code: await child.exited, stdout: child.out, stderr: child.err };
}

export const eventsIn = (directory: string) => JSON.parse(readFileSync(join(directory, 'events.json'), 'utf8'));
