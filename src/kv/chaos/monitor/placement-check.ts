/** The check `placement`: no group has two members in one node, whose failure could then cost it its majority. */
import type { ClusterView } from '../../api/index.ts';
import type { Journal } from './journal.ts';

/** Returns a function to call with each status of the cluster. It reports each violation once. */
export function checkPlacement(journal: Pick<Journal, 'violation'>): (view: ClusterView) => void {
  const reported = new Set<string>();
  return ({ shards, controller }) => {
    const groups = shards.map(({ id, members }) => ({ id, nodes: members.map(({ node }) => node) }));
    for (const { id, nodes } of [{ id: 'the controller', nodes: controller.members }, ...groups]) {
      const doubled = nodes.find((node, i) => nodes.indexOf(node) !== i);
      const message = `${id} has two replicas on the workers of ${doubled}`;
      if (doubled === undefined || reported.has(message)) continue;
      reported.add(message);
      journal.violation('placement', message);
    }
  };
}
