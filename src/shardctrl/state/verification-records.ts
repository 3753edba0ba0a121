/** The verification records of the controller state: from feature level 2 on, one for each shard in the map. */
import type { GroupId } from '../../raft/index.ts';
import { activeLevel, LEVEL_2 } from '../model/feature-level.ts';
import { type ShardMap, shardName } from '../model/shard-map.ts';
import type { VerificationRecord } from '../model/verification.ts';
import { type DigestedRows, RowKind, rowKey } from './controller-rows.ts';

export class VerificationRecords {
  readonly #rows: DigestedRows;
  readonly #records = new Map<GroupId, VerificationRecord>();

  constructor(rows: DigestedRows) {
    this.#rows = rows;
  }

  get(shard: GroupId): VerificationRecord | undefined {
    return this.#records.get(shard);
  }

  load(record: VerificationRecord): void {
    this.#records.set(record.shard, record);
  }

  put(record: VerificationRecord): void {
    this.load(record);
    this.#rows.put(rowKey(RowKind.Verification, record.shard), record);
  }

  /** Adds records for the map's new shards, and deletes those of shards that have left it. */
  follow(map: ShardMap, nowMs: number): void {
    if (activeLevel(map) < LEVEL_2) return;
    // A new shard takes over existing data. If it began a new interval, frequent reshards would postpone verification.
    const sinceMs = Math.min(nowMs, ...Array.from(this.#records.values(), (record) => record.sinceMs));
    for (const { id: shard, splitFrom } of map.shards) {
      if (this.#records.has(shard)) continue;
      // In a split, each replica copies its own files, including whatever differs in them.
      const inherits = splitFrom !== undefined && this.get(splitFrom)?.result === 'differences';
      const detail = inherits ? `split from ${shardName(splitFrom)}, whose replicas differed` : null;
      this.put({ shard, result: inherits ? 'differences' : 'pending', detail, sinceMs, attempt: null, rebuild: null });
    }
    const shards = new Set(map.shards.map(({ id }) => id));
    for (const shard of this.#records.keys()) {
      if (shards.has(shard)) continue;
      this.#records.delete(shard);
      this.#rows.delete(rowKey(RowKind.Verification, shard));
    }
  }
}
