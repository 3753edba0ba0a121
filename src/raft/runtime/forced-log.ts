/**
 * Builds the log with which one replica continues alone after its group has lost its majority.
 *
 * The lost members may have used indexes beyond this replica's log, and applications derive ids from indexes. The new
 * log therefore starts in a later *generation*: a range of indexes that no earlier log can have reached.
 */
import { EntryKind, type GroupId, index, NO_MEMBERS, type NodeId, term } from '../core/index.ts';
import type { RecoveredGroup } from '../ports.ts';

/** Eight months at 50,000 entries per second. */
const GENERATION_ENTRIES = 2 ** 40;

export const generationOf = (at: number): number => Math.floor(at / GENERATION_ENTRIES);

/** True if the log was forced from the state at `applied`, and the engine has not been written since. */
export const isForcedFrom = ({ snapshot, compacted }: RecoveredGroup, applied: number): boolean =>
  compacted.index === snapshot.index &&
  snapshot.index > applied &&
  (snapshot.index - applied) % GENERATION_ENTRIES === 0;

interface Survivor {
  readonly group: GroupId;
  readonly term: number;
  readonly applied: number;
  readonly engineName: string;
}

/** Returns a log whose only voter is on `node`, and in which `commands` are committed. */
export function forcedLog(
  from: Survivor,
  node: NodeId,
  generation: number,
  commands: readonly Uint8Array[],
): RecoveredGroup {
  const start = generation * GENERATION_ENTRIES;
  const base = { index: index(start + (from.applied % GENERATION_ENTRIES)), term: term(from.term + 1) };
  // Under a new id, the replica drops all messages of its former group.
  const conf = { ...NO_MEMBERS, voters: [{ id: forcedReplicaId(generation), node }] };
  return {
    group: from.group,
    hardState: { term: base.term, vote: 0, commit: index(base.index + commands.length) },
    snapshot: { ...base, conf, engine: from.engineName },
    compacted: base,
    entries: commands.map((data, i) => ({
      index: index(base.index + 1 + i),
      term: base.term,
      kind: EntryKind.Command,
      data,
    })),
    corruption: null,
  };
}

export const forcedReplicaId = (generation: number): number => generation * GENERATION_ENTRIES;
