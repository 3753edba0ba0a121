/** Starts a real cluster for one test, and runs the built CLI against a cluster. */
import { cpSync, readdirSync, readFileSync } from 'node:fs';
import { basename, join } from 'node:path';
import { expect, onTestFinished } from 'vitest';
import { type CliResult, runCli } from '../../kv/cli/run-cli.ts';
import { startFollower } from './follower.ts';
import { LocalCluster, type LocalClusterOptions } from './local-cluster.ts';

const KEPT_LOGS = join(import.meta.dirname, '../../../.tmp/failed-tests');
const SHOWN_LINES = 20;

/** Copies the logs of all nodes, including former ones, and prints their last warnings and errors. */
function keepLogs({ dir }: LocalCluster): void {
  for (const name of readdirSync(dir).filter((name) => name.endsWith('.log'))) {
    const copy = join(KEPT_LOGS, basename(dir), name);
    cpSync(join(dir, name), copy);
    // A crash leaves lines that are not JSON.
    const problems = readFileSync(copy, 'utf8').match(/^(?!.*"level":[123]0,).+$/gm) ?? [];
    console.error([`${copy}:`, ...problems.slice(-SHOWN_LINES)].join('\n'));
  }
}

/** Starts a cluster that is closed when the current test ends. If the test fails, the nodes' logs are kept. */
export async function clusterForTest(options: LocalClusterOptions = {}): Promise<LocalCluster> {
  const cluster = await LocalCluster.start(options);
  onTestFinished(() => cluster.close());
  // These hooks run in reverse order, and before those of `onTestFailed`.
  onTestFinished(({ task }) => void (task.result?.state === 'fail' && keepLogs(cluster)));
  return cluster;
}

/** Starts a continuous backup that is killed when the current test ends, unless it has exited. */
export function followerForTest(...call: Parameters<typeof startFollower>) {
  const follower = startFollower(...call);
  onTestFinished(async () => void (await follower.stop().catch(() => null)));
  return follower;
}

/** Runs a command as an admin. `env` overrides the cluster's variables. */
export const runOn = (cluster: LocalCluster, args: readonly string[], env = {}): Promise<CliResult> =>
  runCli(args, { env: { ...cluster.environment, ...env } });

/** Like `runOn`, but expects the command to succeed and returns its standard output. */
export async function outputOf(...call: Parameters<typeof runOn>): Promise<string> {
  const { exit, out, err } = await runOn(...call);
  expect(exit, out + err).toBe(0);
  return out;
}

/** Matches the result of a command that failed with one line that contains the pattern `text`. */
export const failure = (text: string) => ({ exit: 1, err: expect.stringMatching(`^quorate: .*${text}.*\n$`) });
