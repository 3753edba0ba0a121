/**
 * Remembers where the latest terms began, as part of the applied state. A snapshot replaces a replica's log without
 * comparing any entries, and its sender has compacted them. The history in the snapshot lets the receiver check that
 * it continues the entries that the receiver has committed.
 */
import { DivergedError, type Entry, EntryKind, entryChecksum } from '../../core/index.ts';

/** A replica that has missed more leaders than this accepts a snapshot unchecked. */
const MAX_TERMS = 32;

/** The term's first index, and the checksum of its first command, or 0 while it has none. */
type TermStart = readonly [term: number, index: number, checksum: number];

/** Oldest first. */
export type TermHistory = readonly TermStart[];

/** Returns the history after applying `entry`, which follows one of `previousTerm`. Usually that is `history` itself. */
export function withEntry(history: TermHistory, previousTerm: number, entry: Entry): TermHistory {
  const isCommand = entry.kind === EntryKind.Command;
  if (entry.term !== previousTerm)
    return [...history.slice(1 - MAX_TERMS), [entry.term, entry.index, isCommand ? entryChecksum(entry) : 0]];
  const last = history[history.length - 1];
  if (!isCommand || last?.[2] !== 0) return history;
  return [...history.slice(0, -1), [last[0], last[1], entryChecksum(entry)]];
}

/** Throws `DivergedError` unless a snapshot beyond the `committed` entry can contain it and the `own` history. */
export function checkContinues(
  snapshot: TermHistory,
  own: TermHistory,
  committed: { readonly index: number; readonly term: number },
): void {
  const term = snapshot.findLast(([, index]) => index <= committed.index)?.[0] ?? committed.term;
  if (term !== committed.term) {
    throw new DivergedError(
      `committed entry ${committed.index} of term ${committed.term} is of term ${term} in the leader's snapshot`,
    );
  }
  for (const [term, index, checksum] of own) {
    const other = snapshot.find((start) => start[0] === term);
    if (other !== undefined && (other[1] !== index || (checksum !== 0 && other[2] !== checksum)))
      throw new DivergedError(`the committed entries of term ${term} differ from those in the leader's snapshot`);
  }
}
