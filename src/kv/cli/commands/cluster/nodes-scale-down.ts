/** `quorate nodes scale-down`: drains several nodes in a way that is safe to repeat. The Helm chart's hooks run it. */
import type { Argv } from 'yargs';
import { checkDrain } from '../../../../shardctrl/model/drain-check.ts';
import type { ClusterView, QuorateClient } from '../../../client/index.ts';
import { type GlobalOptions, timeoutMsOf, YES_OPTION } from '../../args/options.ts';
import { CliError } from '../../common/errors.ts';
import { print } from '../../common/output.ts';
import { poll } from '../../common/poll.ts';
import { withClient } from '../with-client.ts';
import { confirmDrain, requestRemoval, waitUntilRemoved } from './nodes-drain.ts';

const lacksLeader = ({ controller, shards }: ClusterView): boolean =>
  controller.leader === null || shards.some(({ state }) => state === 'no_leader');

/** Returns why not all drains could finish, or null. The controller makes the same check, but for one node at a time. */
async function findObstacle(client: QuorateClient, ids: readonly string[], timeoutMs: number): Promise<string | null> {
  const isAnyMember = ({ nodes }: ClusterView): boolean => nodes.some(({ id }) => ids.includes(id));
  const deadlineMs = performance.now() + timeoutMs;
  // A healthy cluster also lacks a leader for a moment, whenever it transfers a leadership to balance its nodes.
  const view = await poll({
    fetch: () => client.admin.cluster(),
    isDone: (latest) => !isAnyMember(latest) || !lacksLeader(latest) || performance.now() >= deadlineMs,
  });
  if (!isAnyMember(view)) return null;
  if (lacksLeader(view)) return view.health;
  const map = await client.admin.map();
  const running = view.nodes.flatMap(({ id, state }) => (state === 'down' || state === 'replacing' ? [] : id));
  const nodes = view.nodes.flatMap(({ id, state, draining }) => (draining || state === 'draining' ? [] : id));
  const groups = map.shards.map(({ id, members }) => ({ name: id, members, size: members.length }));
  return checkDrain({ nodes, groups, isRunning: (node) => running.includes(node) }, ids);
}

export const nodesScaleDownCommand = (yargs: Argv<GlobalOptions>) =>
  yargs.command(
    'scale-down <ids>',
    'Drain several nodes, skipping those that have left',
    (command) =>
      command
        .positional('ids', { type: 'string', demandOption: true, describe: 'Comma-separated node IDs' })
        .option('yes', YES_OPTION)
        .example('$0 nodes scale-down n4,n5', 'Go from five nodes to three'),
    async (args) => {
      const ids = args.ids.split(',');
      await withClient(args, async (client) => {
        const obstacle = await findObstacle(client, ids, timeoutMsOf(args));
        if (obstacle !== null) throw new CliError(`cannot drain ${ids.join(', ')}: ${obstacle}`);
        await confirmDrain(client, args.yes, ids);
        // All drains start together, so that no replica moves to a node that leaves next. The
        // check repeats, because a node that restarts while others are draining joins again.
        for (let isDone = false; !isDone;) {
          const removed = await Promise.all(ids.map((id) => requestRemoval(client, id)));
          for (const id of ids.filter((_, i) => !removed[i])) await waitUntilRemoved(client, id);
          isDone = !removed.includes(false);
        }
      });
      await print(args.output, { removed: ids }, (colors) => `${colors.green(ids.join(', '))} can be stopped`);
    },
  );
