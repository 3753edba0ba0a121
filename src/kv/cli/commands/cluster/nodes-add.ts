import type { Argv } from 'yargs';
import { parseAddress } from '../../../../raft/transport/address.js';
import type { ClusterView, NodeView, QuorateClient } from '../../../client/index.js';
import { type GlobalOptions, WAIT_OPTION } from '../../args/options.js';
import { CliError, UsageError, withHints } from '../../common/errors.js';
import { print } from '../../common/output.js';
import { poll } from '../../common/poll.js';
import { renderNodes } from '../../render/cluster.js';
import { progressLine } from '../../render/progress-line.js';
import { withClient } from '../with-client.js';

const HINTS = {
  unavailable: 'is the node started, with join in its configuration, and is this the address of its peer port?',
  outcome_unknown: "'quorate nodes list' shows whether it has; adding it again does no harm",
  conflict: "'quorate nodes list' shows who belongs to the cluster",
};

interface Added {
  readonly node: NodeView;
  /** null: it was not waited for. */
  readonly view: ClusterView | null;
}

/** The cluster as it is once it shows the node as healthy. */
async function waitUntilHealthy(client: QuorateClient, { id, http }: NodeView): Promise<Added> {
  const find = (view: ClusterView) => view.nodes.find((node) => node.id === id);
  const state = (view: ClusterView) => find(view)?.state ?? 'not known to all nodes yet';
  const line = await progressLine(null);
  try {
    const view = await poll({
      fetch: () => client.cluster(),
      isDone: (now) => state(now) === 'healthy' || state(now) === 'draining',
      onUpdate: (now) => line.show(`${id} is ${state(now)}`),
      progressKey: state,
      onStall(now) {
        const what = `${id} has been added but is ${state(now)}`;
        throw new CliError(`${what}; does it run, and do the other nodes reach ${find(now)?.peer ?? http}?`);
      },
    });
    const node = find(view);
    if (node === undefined) throw new Error('invariant: what is healthy is there');
    if (node.state === 'draining') throw new CliError(`${id} is being drained: it leaves the cluster for good`);
    return { node, view };
  } finally {
    line.end();
  }
}

export const nodesAddCommand = (yargs: Argv<GlobalOptions>) =>
  yargs.command(
    'add <peer>',
    'let a node belong to the cluster, and wait until it is healthy',
    (command) =>
      command
        .positional('peer', {
          type: 'string',
          demandOption: true,
          describe: 'host:port where the node, started with join, listens for other nodes',
        })
        .option('wait', WAIT_OPTION)
        .example('$0 nodes add 10.0.0.4:7101', 'a node whose join cannot reach the cluster, or to wait for one'),
    async (args) => {
      if (parseAddress(args.peer) === null) {
        throw new UsageError(`peer: must be host:port, not ${JSON.stringify(args.peer)}`);
      }
      const { node, view } = await withClient(args, async (client): Promise<Added> => {
        const added = await withHints(HINTS, () => client.addNode(args.peer));
        return args.wait ? waitUntilHealthy(client, added) : { node: added, view: null };
      });
      await print(args.output, node, (colors) => renderNodes(colors, [node], view));
    },
  );
