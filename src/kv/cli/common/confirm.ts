/** Asks the operator on the terminal. */
import { hasCode } from '../../client/errors.ts';
import type { QuorateClient } from '../../client/index.ts';
import { plural } from '../render/format.ts';
import { CliError, ExitCode } from './errors.ts';
import { info } from './output.ts';

/** Prints the prompt on stderr, and resolves to the next line of stdin, without surrounding white space. */
export async function ask(prompt: string): Promise<string> {
  const { createInterface } = await import('node:readline');
  process.stderr.write(prompt);
  const lines = createInterface({ input: process.stdin });
  const { value = '' } = await lines[Symbol.asyncIterator]().next();
  lines.close();
  return value.trim();
}

/**
 * Asks whether to continue. Without a terminal there is no question, so that scripts keep working.
 * @param exitCode the exit code if the answer is not yes
 */
export async function confirm(exitCode: number): Promise<void> {
  if (process.stdin.isTTY && !/^y(es)?$/i.test(await ask('Continue? [y/N] ')))
    throw new CliError('not confirmed; nothing changed', exitCode);
}

const NODES_SHOWN = 5;

/** Identifies a cluster to the operator: `cluster 3f2a (n1 at 10.0.0.1:7001, ...) with 2000 keys`. */
export async function describeCluster({ admin }: QuorateClient): Promise<string> {
  // An application's token may not read the status. The routing table has no key counts.
  const view = await admin.cluster().catch((error: unknown) => {
    if (!hasCode(error, 'permission_denied')) throw error;
    return admin.request('GET /v1/routing', {});
  });
  const nodes = view.nodes.slice(0, NODES_SHOWN).map(({ id, http }) => `${id} at ${http}`);
  if (view.nodes.length > NODES_SHOWN) nodes.push(`${view.nodes.length - NODES_SHOWN} more`);
  const cluster = `cluster ${view.cluster_id} (${nodes.join(', ')})`;
  if (!('health' in view)) return cluster;
  const keys = plural(
    view.shards.reduce((sum, shard) => sum + (shard.keys ?? 0), 0),
    'key',
  );
  return `${cluster} with ${view.shards.some((shard) => shard.keys === null) ? 'at least ' : ''}${keys}`;
}

/**
 * Shows the cluster and a change that is about to be made to it, and asks whether to continue. Does nothing with
 * `--yes` or without a terminal.
 * @param describe returns what will change, with amounts. If it returns null, there is nothing to ask about.
 * @returns true if it has asked, which may have taken any time
 * @throws CliError if the answer is not yes
 */
export async function confirmChange(
  client: QuorateClient,
  yes: boolean,
  describe: () => string | null | Promise<string | null>,
): Promise<boolean> {
  if (yes || !process.stdin.isTTY) return false;
  const change = await describe();
  if (change === null) return false;
  info(`This changes ${await describeCluster(client)}.\n${change}`);
  await confirm(ExitCode.Failed);
  return true;
}
