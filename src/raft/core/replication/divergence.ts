/**
 * Compares a follower's log with what the leader's messages reveal about the leader's log. Raft guarantees that a
 * leader holds every committed entry (section 3.6.3), so none of these checks can fail unless a member has lost synced
 * data. The checks are ours: the dissertation assumes that such a member never returns under its old id (section 3.8).
 * They throw `DivergedError` before anything is acknowledged or overwritten.
 */
import { DivergedError } from '../errors.ts';
import type { LogView } from '../log/log-view.ts';
import type { Entry } from '../types.ts';

/** The checksum only has to tell two proposals apart, so large entries need not be read to their end. */
const CHECKSUM_BYTES = 512;

/** FNV-1a of the entry's length and first bytes. Never 0, which stands for an unknown checksum. */
export function entryChecksum({ data }: Entry): number {
  let hash = 0x811c9dc5 ^ data.length;
  const end = Math.min(data.length, CHECKSUM_BYTES);
  for (let i = 0; i < end; i++) hash = Math.imul(hash ^ data[i]!, 0x01000193);
  return (hash >>> 0) + 1;
}

/** Returns 0 if the entry is compacted or past the end. */
export const checksumAt = (log: LogView, at: number): number =>
  at > log.base && at <= log.last ? entryChecksum(log.at(at)) : 0;

/**
 * Throws if the leader's entry `at`, whose term is `leaderTerm`, contradicts our committed entries. If our entry `at`
 * is compacted or not committed, the nearest committed entry with a known term is compared instead.
 */
export function checkLeaderTerm(log: LogView, at: number, leaderTerm: number): void {
  const ownAt = Math.min(Math.max(at, log.base), log.commit);
  const own = log.termOrZero(ownAt);
  // Terms never decrease along a log, so an earlier entry cannot have a higher term, nor a later entry a lower one.
  if (at === ownAt ? leaderTerm === own : at < ownAt ? leaderTerm <= own : leaderTerm >= own) return;
  throw conflict(ownAt, own, at, leaderTerm);
}

/**
 * The leader's log has only entries of its own term from index `from` on. Throws if we have committed an entry of
 * another term there. This needs no entry from the leader, so it also covers entries that the leader has compacted or
 * does not have. A `from` of 0 means unknown.
 */
export function checkLeaderTermFrom(log: LogView, from: number, leaderTerm: number): void {
  if (from === 0 || from > log.commit) return;
  const own = log.termOrZero(log.commit);
  if (own !== leaderTerm) throw conflict(log.commit, own, from, leaderTerm);
}

/**
 * Checks an entry that has the same index and term as the leader's. A member that has lost its vote can help to elect
 * a second leader in one term, and only the contents tell the entries of the two apart.
 */
export function checkSameEntry(log: LogView, at: number, leaderChecksum: number): void {
  if (leaderChecksum === 0) return;
  const own = checksumAt(log, at);
  if (own !== 0 && own !== leaderChecksum)
    throw new DivergedError(`entry ${at} of term ${log.termOrZero(at)} differs from the leader's entry of that term`);
}

const conflict = (ownAt: number, own: number, at: number, leaderTerm: number): DivergedError =>
  new DivergedError(
    `committed entry ${ownAt} of term ${own} conflicts with the leader's entry ${at} of term ${leaderTerm}`,
  );
