import type { Argv } from 'yargs';
import type { ClusterView, QuorateClient } from '../../../client/index.js';
import { type GlobalOptions, WAIT_OPTION } from '../../args/options.js';
import { withHints } from '../../common/errors.js';
import { print } from '../../common/output.js';
import { poll } from '../../common/poll.js';
import { replicasOn } from '../../render/cluster.js';
import { shorten } from '../../render/format.js';
import { progressLine } from '../../render/progress-line.js';
import { withClient } from '../with-client.js';

const SHARDS_WIDTH = 48;

const HINTS = {
  plan_impossible: "its replicas need another place: add a node first ('quorate nodes add HOST:PORT')",
  conflict: "'quorate nodes list' and 'quorate reshard status' show what is in progress",
  not_found: "'quorate nodes list' shows who belongs to the cluster",
};

/** What still keeps the node in the cluster. */
const remainingOn = (id: string, view: ClusterView): string[] => {
  const { replicas, controller } = replicasOn(id, view);
  return controller ? [...replicas, 'controller'] : [...replicas];
};

function remainingText(id: string, remaining: readonly string[]): string {
  if (remaining.length === 0) return `${id}: nothing is left on it, it is about to leave`;
  const shards = shorten(remaining.join(', '), SHARDS_WIDTH);
  return `${id}: ${remaining.length} ${remaining.length === 1 ? 'replica' : 'replicas'} left (${shards})`;
}

async function blockedReason(client: QuorateClient, shard: string): Promise<string | null> {
  try {
    return (await client.members(shard)).waits_for;
  } catch {
    // Nothing but a reason is missing then, and the waiting goes on.
    return null;
  }
}

/** Why nothing moves, as far as the cluster says. */
async function stallText(client: QuorateClient, id: string, remaining: readonly string[]): Promise<string> {
  const shard = remaining.find((name) => name !== 'controller');
  if (remaining.length === 0) {
    return `${remainingText(id, remaining)}; if the answers come from ${id} itself, name other nodes with --endpoints`;
  }
  const reason = shard === undefined ? null : await blockedReason(client, shard);
  const hint = reason === null ? "'quorate status' tells more" : `${shard} waits: ${reason}`;
  return `${remainingText(id, remaining)}, and nothing has changed for a while; ${hint}`;
}

/**
 * It is not in the map: it has left, or the node that was asked has a map of before it joined. The controller knows; to ask it for the same
 * again changes nothing.
 */
async function isRemoved(client: QuorateClient, id: string): Promise<boolean> {
  try {
    await client.removeNode(id);
    return false;
  } catch (error) {
    const code = error instanceof Error && 'code' in error ? error.code : null;
    if (code === 'not_found' || code === 'outcome_unknown') return code === 'not_found';
    throw error;
  }
}

async function waitUntilRemoved(client: QuorateClient, id: string): Promise<void> {
  const before = await client.cluster();
  const total = remainingOn(id, before).length;
  const line = await progressLine(total);
  let newest = before;
  let removed = false;
  try {
    await poll({
      fetch: async () => {
        try {
          // Nodes learn of a new map one after another: an older one is no step back.
          const view = await client.cluster();
          if (view.epoch >= newest.epoch) newest = view;
        } catch (error) {
          // Where only the node itself is asked it says nothing more than that.
          removed = await isRemoved(client, id);
          if (!removed) throw error;
        }
        removed ||= !newest.nodes.some((node) => node.id === id) && (await isRemoved(client, id));
        return newest;
      },
      isDone: () => removed,
      onUpdate(view) {
        const remaining = remainingOn(id, view);
        line.show(remainingText(id, remaining), Math.max(0, total - remaining.length));
      },
      progressKey: (view) => remainingText(id, remainingOn(id, view)),
      onStall: async (view) => line.note(await stallText(client, id, remainingOn(id, view))),
    });
  } finally {
    line.end();
  }
}

export const nodesDrainCommand = (yargs: Argv<GlobalOptions>) =>
  yargs.command(
    'drain <id>',
    'move everything off a node, and wait until it has left the cluster for good',
    (command) =>
      command
        .positional('id', { type: 'string', demandOption: true, describe: 'the node, like n3' })
        .option('wait', WAIT_OPTION)
        .example('$0 nodes drain n3', 'before the machine of n3 is switched off'),
    async (args) => {
      const { id, wait } = args;
      const node = await withClient(args, async (client) => {
        const draining = await withHints(HINTS, () => client.removeNode(id));
        if (wait) await waitUntilRemoved(client, id);
        return wait ? { ...draining, state: 'gone' } : draining;
      });
      await print(args.output, node, (colors) =>
        wait
          ? `${colors.green(id)} has left the cluster; its process can be stopped`
          : `${id} ${colors.yellow(node.state)}; 'quorate nodes list' shows what is left on it`,
      );
    },
  );
