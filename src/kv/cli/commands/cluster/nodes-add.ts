/** `quorate nodes add`: adds a node and waits until it is healthy. */
import type { Argv } from 'yargs';
import { parseAddress } from '../../../../raft/transport/address.ts';
import type { ClusterView, NodeView, QuorateClient } from '../../../client/index.ts';
import { type GlobalOptions, WAIT_OPTION } from '../../args/options.ts';
import { CliError, UsageError, withHints } from '../../common/errors.ts';
import { print } from '../../common/output.ts';
import { poll } from '../../common/poll.ts';
import { renderNodes } from '../../render/cluster.ts';
import { progressLine } from '../../render/progress-line.ts';
import { withClient } from '../with-client.ts';

const HINTS = {
  unavailable: 'check that the node is running with join configured and that this is its peer address',
  outcome_unknown: "check 'quorate nodes list'; it is safe to retry",
  conflict: "see 'quorate nodes list'",
};

interface Added {
  readonly node: NodeView;
  /** Null with `--no-wait`. */
  readonly view: ClusterView | null;
}

async function waitUntilHealthy(client: QuorateClient, { id, http }: NodeView): Promise<Added> {
  const find = (view: ClusterView) => view.nodes.find((node) => node.id === id);
  const state = (view: ClusterView) => find(view)?.state ?? 'not yet visible';
  const line = await progressLine(null);
  const view = await poll({
    fetch: () => client.admin.cluster(),
    isDone: (now) => ['healthy', 'degraded', 'draining'].includes(state(now) ?? ''),
    onUpdate: (now) => line.show(`${id} is ${state(now)}`),
    progressKey: state,
    onStall(now) {
      const what = `${id} was added but is ${state(now)}`;
      throw new CliError(`${what}; check that it is running and reachable at ${find(now)?.peer ?? http}`);
    },
  }).finally(() => line.end());
  const node = find(view);
  if (node === undefined) throw new Error('invariant: the added node is in the cluster view');
  if (node.state === 'draining') throw new CliError(`${id} is draining and will be removed from the cluster`);
  return { node, view };
}

export const nodesAddCommand = (yargs: Argv<GlobalOptions>) =>
  yargs.command(
    'add <peer>',
    'Add a node and wait until it is healthy',
    (command) =>
      command
        .positional('peer', {
          type: 'string',
          demandOption: true,
          describe: 'Peer address (host:port) of a node started with --join',
        })
        .option('wait', WAIT_OPTION)
        .example('$0 nodes add 10.0.0.4:7101', 'Add the node with this peer address'),
    async (args) => {
      if (parseAddress(args.peer) === null) {
        throw new UsageError(`peer: must be host:port, not ${JSON.stringify(args.peer)}`);
      }
      const { node, view } = await withClient(args, async (client): Promise<Added> => {
        const added = await withHints(HINTS, () => client.admin.addNode(args.peer));
        return args.wait ? waitUntilHealthy(client, added) : { node: added, view: null };
      });
      await print(args.output, node, (colors) => renderNodes(colors, [node], view));
    },
  );
