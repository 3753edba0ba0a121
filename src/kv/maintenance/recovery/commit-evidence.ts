/**
 * Reads from the shards' change histories the committed transactions that a surviving log may lack. Locks and records
 * are not enough: one log can have finished and forgotten a transaction of which another has not seen the beginning.
 */
import type { GroupId } from '../../../raft/index.js';
import type { LogPosition } from '../../../shardctrl/index.js';
import type { CommittedTxn } from '../../storage/store/index.js';
import type { Shard } from './ownership.js';
import type { SurvivorClient } from './survivor-client.js';

/** Covers the duration of a transaction and the difference between the shards' clocks. */
const MARGIN_MS = 60_000;
const COMMITS_PER_SHARD_MAX = 50_000;

interface Scan {
  /** The log index after which the history was read. */
  readonly after: number;
  readonly commits: readonly CommittedTxn[];
  readonly isComplete: boolean;
}

export interface CommitEvidence {
  /** Has no entry for an empty shard. */
  readonly scans: ReadonlyMap<GroupId, Scan>;
  /** See `settledIndex`. */
  readonly settled: ReadonlyMap<GroupId, number>;
  readonly retired: readonly GroupId[];
}

/** The log index up to which the shard has certainly finished every part that it prepared. */
const settledIndex = ({ state, applied, prepared }: Shard): number =>
  state === 'intact' ? Number.MAX_SAFE_INTEGER : prepared.reduce((min, { index }) => Math.min(min, index - 1), applied);

/**
 * @param unsealed the shards before they were sealed, when they had applied only entries that were really committed
 * @throws Obstacle
 */
export async function readCommitEvidence(
  client: SurvivorClient,
  shards: readonly Shard[],
  unsealed: readonly Shard[],
  retired: readonly GroupId[],
): Promise<CommitEvidence> {
  const settled = [
    ...unsealed.map((shard): LogPosition => [shard.group, settledIndex(shard)]),
    ...retired.map((group): LogPosition => [group, Number.MAX_SAFE_INTEGER]),
  ];
  const readable = shards.filter(({ state }) => state !== 'empty');
  const timesMs = unsealed.flatMap(({ state, clockMs, prepared }) =>
    state === 'empty' ? [] : [clockMs, ...prepared.map((part) => part.clockMs)],
  );
  const sinceMs = Math.max(0, timesMs.reduce((a, b) => Math.min(a, b), Number.MAX_SAFE_INTEGER) - MARGIN_MS);

  async function scan(shard: Shard): Promise<[GroupId, Scan]> {
    const first = await client.commits(shard, { sinceMs, after: null, settled });
    const commits = [...first.commits];
    let { through } = first;
    while (through !== null && commits.length < COMMITS_PER_SHARD_MAX) {
      const page = await client.commits(shard, { sinceMs, after: through, settled });
      for (const commit of page.commits) commits.push(commit);
      through = page.through;
    }
    const endedEarlier = ({ group, state, clockMs }: Shard): boolean =>
      group !== shard.group && state === 'forced' && clockMs + MARGIN_MS < first.keptSinceMs;
    return [shard.group, { after: first.after, commits, isComplete: through === null && !shards.some(endedEarlier) }];
  }

  const isNeeded = shards.some(({ state }) => state !== 'intact');
  return { scans: new Map(isNeeded ? await Promise.all(readable.map(scan)) : []), settled: new Map(settled), retired };
}
