/**
 * Starts a move as soon as the first shard map exists, as a script might. A shard can then be sent slots before it has
 * initialized its own.
 */
import { formatSlots, shardName } from '../../../../src/shardctrl/index.ts';
import type { SimScheduler } from '../../../support/clock.ts';
import type { SimNode } from '../../cluster/sim-node.ts';
import type { Trace } from '../../common/trace.ts';

export interface EarlyPlanOptions {
  readonly scheduler: SimScheduler;
  readonly node: SimNode;
  readonly trace: Trace;
}

const RETRY_MS = 5;
const TIMEOUT_MS = 3_000;

/** Moves all slots of the last shard to the first, retrying until the request is accepted. */
export function planEarly(options: EarlyPlanOptions): void {
  const { node, scheduler, trace } = options;
  const again = (): void => {
    scheduler.after(RETRY_MS, () => planEarly(options));
  };
  const shards = node.node?.maps.map?.shards;
  if (shards === undefined) return again();
  if (shards.length < 2) return;
  const [first, last] = [shards[0]!, shards.at(-1)!];
  const request = { slots: formatSlots(last.slots), to: shardName(first.id), dry_run: false };
  node.clock!.run(() => {
    void node.node!.admin.move(request, TIMEOUT_MS).then((result) => {
      if (result.ok) trace.add('nemesis', `${node.id} started early plan ${result.value.id}`);
      else again();
    });
  });
}
