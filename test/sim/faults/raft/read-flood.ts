/** The `read_flood` fault: sends a replica more concurrent reads than it may queue. */
import type { SeededRandom } from '../../../../src/seeded-random.ts';
import type { SimNode } from '../../cluster/sim-node.ts';
import type { Trace } from '../../common/trace.ts';
import { MAX_READS } from '../../invariants/replication/bounded-queues.ts';

const READS = MAX_READS + 2_000;
const IGNORE = { ready: (): void => {}, rejected: (): void => {} };

export function floodWithReads(node: SimNode, random: SeededRandom, trace: Trace): void {
  const host = node.node?.host;
  const groups = host?.groups() ?? [];
  if (host === undefined || groups.length === 0) return;
  const replica = host.get(random.pick(groups))!;
  trace.add('nemesis', `sending ${READS} reads of group ${replica.group} to ${node.id}`);
  node.clock?.run(() => {
    for (let i = 0; i < READS; i++) replica.read(IGNORE);
  });
}
