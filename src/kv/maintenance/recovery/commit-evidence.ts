/**
 * Reads from the shards' change histories the committed transactions that a surviving log may lack. Locks and records
 * are not enough: one log can have finished and forgotten a transaction of which another has not seen the beginning.
 */
import type { GroupId } from '../../../raft/index.ts';
import type { LogPosition } from '../../../shardctrl/index.ts';
import type { CommittedTxn } from '../../storage/store/index.ts';
import type { Shard } from './ownership.ts';
import type { Survey } from './survey.ts';
import type { SurvivorClient } from './survivor-client.ts';

/** Covers the duration of a transaction and the difference between the shards' clocks. */
const MARGIN_MS = 60_000;
const MAX_COMMITS_PER_SHARD = 50_000;

interface Scan {
  /** The log index after which the history was read. */
  readonly after: number;
  readonly commits: readonly CommittedTxn[];
  readonly isComplete: boolean;
}

export interface CommitEvidence {
  /** Has no entry for an empty shard. */
  readonly scans: ReadonlyMap<GroupId, Scan>;
  /** False if a commit whose writes survive may have left no manifest in the scans. */
  readonly isComplete: boolean;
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
  { retired, reports }: Survey,
): Promise<CommitEvidence> {
  const settled = [
    ...unsealed.map((shard): LogPosition => [shard.group, settledIndex(shard)]),
    ...retired.map((group): LogPosition => [group, Number.MAX_SAFE_INTEGER]),
  ];
  // A retired shard keeps its history for a while, and the keys that it wrote live on in other shards.
  const replicas = reports.flatMap((report) => report.replicas).sort((a, b) => b.lastIndex - a.lastIndex);
  const readable = [
    ...shards.filter(({ state }) => state !== 'empty'),
    ...retired.flatMap((id) => replicas.find(({ group }) => group === id) ?? []),
  ];
  const timesMs = unsealed.flatMap(({ state, clockMs, prepared }) =>
    state === 'empty' ? [] : [clockMs, ...prepared.map((part) => part.clockMs)],
  );
  const sinceMs = Math.max(0, timesMs.reduce((a, b) => Math.min(a, b), Number.MAX_SAFE_INTEGER) - MARGIN_MS);

  async function scan(shard: Pick<Shard, 'node' | 'group'>): Promise<[GroupId, Scan]> {
    const first = await client.commits(shard, { sinceMs, after: null, settled });
    const commits = [...first.commits];
    let { through } = first;
    while (through !== null && commits.length < MAX_COMMITS_PER_SHARD) {
      const page = await client.commits(shard, { sinceMs, after: through, settled });
      for (const commit of page.commits) commits.push(commit);
      through = page.through;
    }
    const endedEarlier = ({ group, state, clockMs }: Shard): boolean =>
      group !== shard.group && state === 'forced' && clockMs + MARGIN_MS < first.keptSinceMs;
    return [shard.group, { after: first.after, commits, isComplete: through === null && !shards.some(endedEarlier) }];
  }

  const isNeeded = shards.some(({ state }) => state !== 'intact');
  const scans = new Map(isNeeded ? await Promise.all(readable.map(scan)) : []);
  const isComplete = scans.values().every((each) => each.isComplete) && !hasMovedLostWrites(shards);
  return { scans, isComplete, settled: new Map(settled), retired };
}

/**
 * Manifests do not migrate. True if a shard has received keys from entries that their source has lost, while a second
 * shard may lack the rest of the transactions in those entries.
 */
function hasMovedLostWrites(shards: readonly Shard[]): boolean {
  const broken = new Map(
    shards.flatMap(({ group, state, lastIndex }) => (state === 'intact' ? [] : [[group, lastIndex]])),
  );
  const isLost = ([source, index]: LogPosition): boolean => index > (broken.get(source) ?? index);
  return broken.size > 1 && shards.some(({ sources }) => sources.some(isLost));
}
