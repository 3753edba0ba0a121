/** Finds the starts, cancellations and ends of drains in the history of the shard map. */
import type { NodeId } from '../../../raft/index.ts';
import type { ShardMap } from '../../../shardctrl/index.ts';

interface DrainEvent {
  readonly message: string;
  /** The epoch identifies the event, however late a node applies it. See `mergeEvents`. */
  readonly fields: { readonly event: string; readonly peer: NodeId; readonly epoch: number };
}

/** Compares the maps of two consecutive epochs. */
export function drainEvents(before: ShardMap, after: ShardMap): DrainEvent[] {
  const eventOf = (peer: NodeId, change: string, text: string): DrainEvent => ({
    message: `the drain of ${peer} ${text}`,
    fields: { event: `drain_${change}`, peer, epoch: after.epoch },
  });
  const started = after.draining.filter((node) => !before.draining.includes(node));
  const ended = before.draining.filter((node) => !after.draining.includes(node));
  return [
    ...started.map((node) => eventOf(node, 'started', 'started')),
    ...ended.map((node) =>
      after.nodes.some(({ id }) => id === node)
        ? eventOf(node, 'cancelled', 'was cancelled')
        : eventOf(node, 'finished', `finished: ${node} has left the cluster`),
    ),
  ];
}
