/** `quorate nodes drain`: moves all replicas off a node and waits until it is removed. */
import type { Argv } from 'yargs';
import { QuorateError } from '../../../client/errors.ts';
import type { ClusterView, QuorateClient } from '../../../client/index.ts';
import { booleanOption, type GlobalOptions, WAIT_OPTION, YES_OPTION } from '../../args/options.ts';
import { confirmChange } from '../../common/confirm.ts';
import { CliError, UsageError, withHints } from '../../common/errors.ts';
import { print } from '../../common/output.ts';
import { poll } from '../../common/poll.ts';
import { replicasOn, replicasText, transfersIn, withTransfers } from '../../render/cluster.ts';
import { plural, shorten } from '../../render/format.ts';
import { progressLine } from '../../render/progress-line.ts';
import { withClient } from '../with-client.ts';

const SHARDS_WIDTH = 48;

const HINTS = {
  plan_impossible: "see 'quorate nodes add --help'",
  conflict: "see 'quorate nodes list' and 'quorate reshard status'",
  not_found: "see 'quorate nodes list'",
};

/** The groups that still have a replica on the node. */
const remainingOn = (id: string, view: ClusterView): string[] => {
  const { replicas, controller } = replicasOn(id, view);
  return controller ? [...replicas, 'controller'] : [...replicas];
};

function remainingText(id: string, remaining: readonly string[]): string {
  if (remaining.length === 0) return `${id}: no replicas left, waiting for removal`;
  const shards = shorten(remaining.join(', '), SHARDS_WIDTH);
  return `${id}: ${plural(remaining.length, 'replica')} left (${shards})`;
}

function progressText(id: string, view: ClusterView): string {
  const remaining = remainingOn(id, view);
  return withTransfers(remainingText(id, remaining), transfersIn(view, remaining));
}

/** True while a snapshot for one of the node's groups advances. A large replica takes minutes, which is not a stall. */
const isCopying = (id: string, view: ClusterView): boolean =>
  transfersIn(view, remainingOn(id, view)).some(({ eta_ms }) => eta_ms !== null);

async function blockedReason(client: QuorateClient, shard: string): Promise<string | null> {
  try {
    return (await client.admin.members(shard)).waits_for;
  } catch {
    // The reason is optional; keep waiting without it.
    return null;
  }
}

/** Explains why the drain makes no progress. */
async function stallText(client: QuorateClient, id: string, remaining: readonly string[]): Promise<string> {
  const shard = remaining.find((name) => name !== 'controller');
  if (remaining.length === 0) {
    return `${remainingText(id, remaining)}; make sure --endpoints includes nodes other than ${id}`;
  }
  const reason = shard === undefined ? null : await blockedReason(client, shard);
  const hint = reason === null ? "see 'quorate status'" : `${shard} is blocked: ${reason}`;
  return `${remainingText(id, remaining)}, no recent progress; ${hint}; 'quorate nodes drain ${id} --cancel' ends the drain`;
}

/**
 * Starts a drain unless one is in progress, and returns true if the node has already been removed. Only this idempotent
 * request confirms a removal. Absence from a node's map proves nothing: that map may predate the join.
 */
export async function requestRemoval(client: QuorateClient, id: string): Promise<boolean> {
  try {
    await client.admin.removeNode(id);
    return false;
  } catch (error) {
    const code = error instanceof Error && 'code' in error ? error.code : null;
    if (code === 'not_found' || code === 'outcome_unknown') return code === 'not_found';
    throw error;
  }
}

/** @throws CliError if someone cancels the drain meanwhile */
export async function waitUntilRemoved(client: QuorateClient, id: string): Promise<void> {
  const before = await client.admin.cluster();
  const total = remainingOn(id, before).length;
  const line = await progressLine(total);
  let newest = before;
  let removed = false;
  const nodeIn = (view: ClusterView) => view.nodes.find((node) => node.id === id);
  /** The node as it was last seen draining. */
  let draining = nodeIn(before)?.draining ? nodeIn(before) : undefined;
  await poll({
    fetch: async () => {
      try {
        // Nodes receive a new map at different times; ignore older ones.
        const view = await client.admin.cluster();
        if (view.epoch >= newest.epoch) newest = view;
      } catch (error) {
        // The only endpoint may be the removed node, which no longer serves the cluster view.
        removed = await requestRemoval(client, id);
        if (!removed) throw error;
      }
      const node = nodeIn(newest);
      if (node?.draining) draining = node;
      else if (node !== undefined && draining !== undefined && node.incarnation === draining.incarnation)
        throw new CliError(`the drain of ${id} was cancelled`);
      // A node that restarts right after its removal joins again. Repeating the request then starts another drain.
      const state = node?.state;
      removed ||= (state === undefined || state === 'healthy') && (await requestRemoval(client, id));
      return newest;
    },
    isDone: () => removed,
    onUpdate: (view) => line.show(progressText(id, view), Math.max(0, total - remainingOn(id, view).length)),
    progressKey: (view) => `${remainingOn(id, view)} ${isCopying(id, view)}`,
    onStall: async (view) =>
      line.note(isCopying(id, view) ? progressText(id, view) : await stallText(client, id, remainingOn(id, view))),
  }).finally(() => line.end());
}

export const confirmDrain = (
  client: QuorateClient,
  yes: boolean,
  ids: readonly string[],
  permanent = false,
): Promise<unknown> =>
  confirmChange(client, yes, async () => {
    const view = await client.admin.cluster();
    const lines = ids.map((id) => {
      const state = view.nodes.find((node) => node.id === id)?.state;
      if (state === undefined) return `${id} is not in the cluster.`;
      return `${id} (${state}) is removed, once its ${replicasText(id, view)} are on other nodes.`;
    });
    if (permanent) lines.push(`${ids.join(', ')} can never join again under this ID. That cannot be undone.`);
    return lines.join('\n');
  });

async function startDrain(
  client: QuorateClient,
  id: string,
  permanent: boolean,
): Promise<{ id: string; state: string }> {
  try {
    return await client.admin.removeNode(id, { permanent });
  } catch (error) {
    // For a node that has already left, the request bars the id and then responds with 404.
    if (permanent && error instanceof QuorateError && error.problem.reason === 'node_left')
      return { id, state: 'gone' };
    throw error;
  }
}

export const nodesDrainCommand = (yargs: Argv<GlobalOptions>) =>
  yargs.command(
    'drain <id>',
    'Move all replicas off a node and remove it',
    (command) =>
      command
        .positional('id', { type: 'string', demandOption: true, describe: 'Node ID, e.g. n3' })
        .option('permanent', booleanOption('Never let this ID join again'))
        .option('cancel', booleanOption('Stop draining the node, so that it takes replicas again'))
        .option('wait', WAIT_OPTION)
        .option('yes', YES_OPTION)
        .example('$0 nodes drain n3', 'Decommission n3'),
    async (args) => {
      const { id, wait, permanent } = args;
      if (args.cancel) {
        if (permanent) throw new UsageError('--cancel and --permanent exclude each other');
        return withClient(args, async (client) => {
          const wasDraining = (await client.admin.cluster()).nodes.some((node) => node.id === id && node.draining);
          const kept = await withHints({ not_found: HINTS.not_found }, () => client.admin.cancelDrain(id));
          const text = wasDraining
            ? `the drain of ${id} is cancelled; it stays in the cluster`
            : `${id} was not being drained`;
          await print(args.output, kept, () => text);
        });
      }
      const node = await withClient(args, async (client) => {
        await confirmDrain(client, args.yes, [id], permanent);
        const draining = await withHints(HINTS, () => startDrain(client, id, permanent));
        if (wait) await waitUntilRemoved(client, id);
        return wait ? { ...draining, state: 'gone' } : draining;
      });
      await print(args.output, node, (colors) =>
        wait
          ? `${colors.green(id)} removed from the cluster; its process can be stopped`
          : `${id} ${colors.yellow(node.state)}; see 'quorate nodes list' for progress`,
      );
    },
  );
