/** Reports the requests that a shard executes, from which the controller finds hot slots and keys. */
import type { LockKey } from '../../storage/store/index.ts';

/** Receives load statistics. The count methods return true if the request's key should be sampled. */
export interface RequestCounter {
  countRead(slot: number): boolean;
  countWrite(slot: number): boolean;
  sampleKey(key: Uint8Array): void;
}

/** Counts each of a transaction's keys on one shard as a write. */
export function countWrites(load: RequestCounter, keys: readonly LockKey[]): void {
  for (const { slot, key } of keys) if (load.countWrite(slot)) load.sampleKey(key);
}

/** Counts each of a read-only transaction's keys on one shard as a read. */
export function countReads(load: RequestCounter, keys: readonly LockKey[]): void {
  for (const { slot, key } of keys) if (load.countRead(slot)) load.sampleKey(key);
}
