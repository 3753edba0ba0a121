/**
 * Tracks the shards that exceed `autoSplitBytes` and prepares their splits in turn. `BalanceDriver` supplies
 * the measurements and decides when a plan may start.
 */
import type { Clock, EventSink, GroupId } from '../../raft/index.ts';
import type { Obstacle } from '../leader-scope.ts';
import { nextShardId, type ShardEntry, type ShardMap, shardName } from '../model/shard-map.ts';
import { checkSize } from '../planner/oversized.ts';
import type { ReshardSpec } from '../planner/reshard-spec.ts';

/** Per check, because each attempt collects the statistics of all shards. */
const MAX_ATTEMPTS = 2;

export interface AutoSplitterOptions {
  readonly clock: Clock;
  readonly event: EventSink;
  /** Adds statistics and `splitSources` to a request. Returns the reason instead if a split is impossible. */
  readonly prepareSplit: (spec: ReshardSpec) => Promise<ReshardSpec | string>;
}

interface Candidate {
  readonly shard: ShardEntry;
  readonly size: NonNullable<ReturnType<typeof checkSize>>;
  /** When the shard was first seen oversized, or last considered for a split. */
  sinceMs: number;
  /** Why the last attempt failed, or null. */
  obstacle: string | null;
}

export class AutoSplitter {
  readonly #options: AutoSplitterOptions;
  #candidates = new Map<GroupId, Candidate>();

  constructor(options: AutoSplitterOptions) {
    this.#options = options;
  }

  observe(shards: readonly ShardEntry[], bytesBySlot: Float64Array, limitBytes: number | null): void {
    const before = this.#candidates;
    const fresh = { sinceMs: this.#options.clock.monotonicMs(), obstacle: null };
    this.#candidates = new Map();
    for (const shard of shards) {
      const size = limitBytes === null ? null : checkSize(shard.slots, (slot) => bytesBySlot[slot]!, limitBytes);
      if (size !== null) this.#candidates.set(shard.id, { ...(before.get(shard.id) ?? fresh), shard, size });
    }
  }

  /** @param sharedReason what keeps every split from starting, if anything */
  obstacles(sharedReason: string | null): Obstacle[] {
    return [...this.#candidates].flatMap(([shard, { obstacle }]) => {
      const reason = sharedReason ?? obstacle;
      return reason === null ? [] : { task: `the split of ${shardName(shard)}`, reason };
    });
  }

  /** Yields a request for each shard that has been oversized for `holdMs` and can be split. */
  async *dueSplits(
    map: ShardMap,
    retired: readonly GroupId[],
    holdMs: number,
    obstacleOf: (shard: GroupId) => string | null,
  ) {
    const { clock, event, prepareSplit } = this.#options;
    const due = [...this.#candidates.values()]
      .filter(({ sinceMs }) => clock.monotonicMs() - sinceMs >= holdMs)
      .sort((a, b) => a.sinceMs - b.sinceMs || b.size.bytes - a.size.bytes);
    for (const candidate of due.slice(0, MAX_ATTEMPTS)) {
      const { shard, size } = candidate;
      const name = shardName(shard.id);
      candidate.sinceMs = clock.monotonicMs();
      const spec = size.isSplittable
        ? (obstacleOf(shard.id) ?? (await prepareSplit(halve(map, shard, nextShardId(map, retired)))))
        : `nearly all of its data is in slot ${size.largestSlot}`;
      const wasBlocked = candidate.obstacle !== null;
      candidate.obstacle = typeof spec === 'string' ? spec : null;
      if (typeof spec !== 'string') {
        yield { shard: shard.id, spec, cause: `automatic: ${name} holds ${size.bytes} bytes, above auto_split_bytes` };
      } else if (!wasBlocked) {
        event('warn', 'an oversized shard cannot be split', { event: 'auto_split_blocked', shard: name, reason: spec });
      }
    }
  }
}

const halve = (map: ShardMap, source: ShardEntry, child: GroupId): ReshardSpec => ({
  shards: map.shards.length + 1,
  replicas: null,
  by: 'bytes',
  weights: [[child, source.weight]],
  excludeShards: map.shards.map(({ id }) => id).filter((id) => id !== source.id),
  excludeNodes: (source.avoids ?? []).filter((node) => map.nodes.some(({ id }) => id === node)),
});
