/** Lists the releases that have a fixture, and starts this build at the time when each was made. */
import { readdirSync, readFileSync } from 'node:fs';
import { join } from 'node:path';
import { expect, onTestFinished } from 'vitest';
import { runCli } from '../../kv/cli/run-cli.ts';
import type { LocalClusterOptions } from '../support/local-cluster.ts';
import { type Facts, FIXTURES, ROOT_TOKEN, startFixtureCluster } from './fixture.ts';

/**
 * Downtime counts towards TTLs, and idempotency records and history last only minutes. The wall clocks of the nodes and
 * of the CLI are therefore set back to when the fixture was made.
 */
async function startAt(stoppedMs: number, options: LocalClusterOptions) {
  const shift = `const{now}=Date;Date.now=()=>now()+(${stoppedMs - Date.now()})`;
  const clock = { NODE_OPTIONS: `--import=data:text/javascript,${encodeURIComponent(shift)}` };
  const started = await startFixtureCluster({
    ...options,
    launch: (id) => ({ environment: { ...clock, ...options.launch?.(id).environment } }),
  });
  onTestFinished(started.close);
  const env = { ...started.cluster.environment, ...clock, QUORATE_TOKEN: ROOT_TOKEN };
  async function quorate(...args: string[]): Promise<void> {
    const { exit, out, err } = await runCli(args, { env });
    expect(exit, out + err).toBe(0);
  }
  return { ...started, env, quorate };
}

export const RELEASED = readdirSync(FIXTURES)
  .filter((name) => name.startsWith('data-'))
  .sort(new Intl.Collator('en', { numeric: true }).compare)
  .map((name, position, names) => {
    const directory = join(FIXTURES, name);
    const facts: Facts = JSON.parse(readFileSync(join(directory, 'facts.json'), 'utf8'));
    // A cluster with `prepare` starts on the fixture's directories, and so needs their number of workers.
    const start = (options: LocalClusterOptions) =>
      startAt(facts.stoppedMs, { ...(options.prepare && { workers: facts.workers ?? 1 }), ...options });
    return { name, directory, facts, isOldest: position === 0, isNewest: position === names.length - 1, start };
  });
