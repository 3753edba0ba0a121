/** Finds the positions at which a watch begins: a consistent cut of the shards, or those of a cursor. */

import type { Clock, GroupId } from '../../../raft/index.ts';
import { ALL_SLOTS, containsSlot, slotOfKey, subtractSlots } from '../../../shardctrl/index.ts';
import { rangeOf } from '../../api/data/key-range.ts';
import type { WatchFilter } from '../../api/index.ts';
import { type Failure, fail, ok, type Result } from '../../api/result.ts';
import { type Cursor, endOfEntry } from '../../api/watch/watch-cursor.ts';
import type { ShardMapCache } from '../../cluster/map/shard-map-cache.ts';
import type { Deadline } from '../../cluster/rpc/deadline.ts';
import { withTimeout } from '../../cluster/rpc/waiting.ts';
import type { HistoryClient, ShardSample, Starter } from './history-client.ts';

export interface StartOptions {
  readonly clock: Clock;
  readonly maps: ShardMapCache;
  readonly client: HistoryClient;
  /** Resolves to true once the map has every change made before this call, or to false on failure. */
  readonly refreshMap: () => Promise<boolean>;
}

export interface StartPoint {
  readonly cursor: Cursor;
  /** The views that hold the initial state. Empty if none is to be sent. */
  readonly pinned: readonly ShardSample[];
}

const FORGED = fail('invalid_argument', 'cursor (or Last-Event-ID) names shards that this watch cannot have read');

const newestShardOf = ({ map, retired }: ShardMapCache): GroupId =>
  Math.max(map?.shards.at(-1)?.id ?? 0, retired.at(-1) ?? 0);

/** Returns the shards that a new watch must read. */
export const shardsOf = (maps: ShardMapCache, { kind, bytes }: WatchFilter): GroupId[] =>
  kind === 'prefix' ? maps.map!.shards.map(({ id }) => id) : [maps.ownerOf(slotOfKey(bytes))];

/** Returns the log index after which no key changes in the shard. Infinity unless it has retired. */
export function historyEndOf(maps: ShardMapCache, shard: GroupId): number {
  if (maps.shard(shard) !== undefined || !maps.retired.includes(shard)) return Number.POSITIVE_INFINITY;
  return maps.retiredHistory(shard)?.historyEnd ?? 0;
}

/** Adds new shards to the cursor of a prefix watch, and drops the retired ones that it has read to their end. */
export function alignWithMap(cursor: Cursor, maps: ShardMapCache): Cursor {
  const newestShard = Math.max(cursor.newestShard, newestShardOf(maps));
  const positions = [...cursor.positions];
  for (let shard = cursor.newestShard + 1; shard <= newestShard; shard++) positions.push([shard, endOfEntry(0)]);
  return { newestShard, positions: positions.filter(([shard, { index }]) => index < historyEndOf(maps, shard)) };
}

/** Checks that the history after the cursor is available. Once the stream has begun, an error cannot set its status. */
export async function startAtCursor(
  options: StartOptions,
  filter: WatchFilter,
  from: Cursor,
  deadline: Deadline,
): Promise<Result<StartPoint>> {
  const { maps, client } = options;
  if (filter.kind !== 'prefix' && from.positions.length > 1) return FORGED;
  const failure = await awaitShard(options, from.newestShard, deadline);
  if (failure !== null) return failure;
  const cursor = filter.kind === 'prefix' ? alignWithMap(from, maps) : from;
  const probes = await Promise.all(cursor.positions.map(([shard, { index }]) => client.probe(shard, index, deadline)));
  return probes.find((probe) => !probe.ok) ?? ok({ cursor, pinned: [] });
}

/**
 * Waits until the map knows the shard, and with it all older ones. A cursor from another node can be ahead of this
 * node's map. If it is ahead of the controller's too, it is forged, and nothing may be spent on the shards it names.
 */
async function awaitShard(options: StartOptions, shard: GroupId, deadline: Deadline): Promise<Failure | null> {
  const { clock, maps, client, refreshMap } = options;
  const isKnown = (): boolean => shard <= newestShardOf(maps);
  const retry = client.retryUntil(deadline);
  while (!isKnown()) {
    const isCurrent = await withTimeout(clock, refreshMap(), deadline.remainingMs, false);
    if (isKnown()) break;
    if (isCurrent) return FORGED;
    if (!(await retry.again())) {
      return fail('unavailable', "the cursor is newer than this node's shard map, and the controller is unreachable");
    }
  }
  return null;
}

/** Samples the shards until the samples agree on who owns the watched slots. With `pin`, keeps their records. */
export async function startNow(
  { maps, client }: StartOptions,
  filter: WatchFilter,
  pin: boolean,
  starter: Starter,
): Promise<Result<StartPoint>> {
  const slot = filter.kind === 'prefix' ? null : slotOfKey(filter.bytes);
  const keys = { range: rangeOf(filter), pin };
  const retry = client.retryUntil(starter.deadline);
  for (;;) {
    const newestShard = newestShardOf(maps);
    const shards = shardsOf(maps, filter);
    const results = await client.sampleAll(shards, keys, retry, starter);
    const samples = results.flatMap((result) => (result.ok ? [result.value] : []));
    const failure = results.find((result) => !result.ok);
    if (!failure && (slot === null ? isConsistentCut(samples, newestShard) : containsSlot(samples[0]!.served, slot))) {
      const positions = samples.map(({ shard, index }) => [shard, endOfEntry(index)] as const);
      return ok({ cursor: { newestShard, positions }, pinned: samples.filter(({ view }) => view !== null) });
    }
    client.release(samples);
    if (maps.restoreError !== null) return { ok: false, error: maps.restoreError };
    // The shard responded but does not serve the key, so an ownership hint that led there is outdated.
    if (!failure && slot !== null) maps.dropHint(slot, shards[0]!);
    if ((failure && shards.some((shard) => client.outageOf(shard))) || !(await retry.again())) {
      return failure ?? fail('slot_moving', 'the watched slots were still migrating when the request timed out');
    }
  }
}

/**
 * True if every slot is served and no sample depends on a log entry beyond another sample. The second condition rules
 * out both a slot with two owners and one that passed through a shard between the samples.
 */
export function isConsistentCut(samples: readonly Omit<ShardSample, 'node' | 'view'>[], newestShard: GroupId): boolean {
  const indexes = new Map(samples.map(({ shard, index }) => [shard, index]));
  // A shard without a sample is either new, and will be read from its start, or retired.
  const reached = (shard: GroupId): number =>
    indexes.get(shard) ?? (shard > newestShard ? 0 : Number.POSITIVE_INFINITY);
  const unserved = samples.reduce((slots, { served }) => subtractSlots(slots, served), ALL_SLOTS);
  return (
    unserved.length === 0 && samples.every(({ handoffs }) => handoffs.every(([shard, at]) => at <= reached(shard)))
  );
}
