/** Follows the replacement of nodes and the rebuild of their replicas. */
import type { ClusterView, QuorateClient } from '../../../client/index.ts';
import { CliError } from '../../common/errors.ts';
import { poll } from '../../common/poll.ts';
import { replicasOn, withTransfers } from '../../render/cluster.ts';
import { plural } from '../../render/format.ts';
import { progressLine } from '../../render/progress-line.ts';

/** Returns null if nothing remains. */
function remainingWork(view: ClusterView, id: string): string | null {
  const state = view.nodes.find((node) => node.id === id)?.state;
  if (state === undefined || state === 'draining') throw new CliError(`${id} was drained in the meantime`);
  if (state === 'replacing') {
    const { replicas, controller } = replicasOn(id, view);
    return controller || replicas.length > 0
      ? 'removing its old replicas'
      : 'waiting for it to start with an empty data_dir';
  }
  const { workers = [] } = view.nodes.find((node) => node.id === id)!;
  const isSilent = (each: { state: string }): boolean => each.state === 'suspect' || each.state === 'down';
  if ([{ state }, ...workers].some(isSilent)) return 'waiting for it to connect';
  const count = view.rebuilds.filter(({ node }) => node === id).length;
  return count === 0 ? null : `${plural(count, 'replica')} left to rebuild`;
}

/** Waits until the node is healthy and has no rebuilds, ignoring views from before `epoch`. Returns the last view. */
export async function waitUntilRebuilt(client: QuorateClient, id: string, epoch: number): Promise<ClusterView> {
  const remaining = (view: ClusterView) => (view.epoch < epoch ? 'starting' : remainingWork(view, id));
  const text = (view: ClusterView) => `${id}: ${remaining(view) ?? 'rebuilt'}`;
  const progress = (view: ClusterView): string => {
    // A replica that the node has lost may be rebuilt on a spare node instead.
    const { replicas } = replicasOn(id, view);
    const transfers = view.snapshot_transfers?.filter(({ group, to }) => to === id || replicas.includes(group));
    return withTransfers(text(view), transfers ?? []);
  };
  const line = await progressLine(null);
  return poll({
    fetch: () => client.admin.cluster(),
    isDone: (view) => remaining(view) === null,
    onUpdate: (view) => line.show(progress(view)),
    progressKey: text,
    onStall: (view) => line.note(`${progress(view)}; ${view.health}`),
  }).finally(() => line.end());
}
