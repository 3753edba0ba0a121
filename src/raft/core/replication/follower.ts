/**
 * Follower side of log replication: handles Append, Heartbeat and InstallSnapshot. Acceptances are sent only after the
 * entries are durable; rejections are sent immediately.
 */

import type { CoreState } from '../core-state.js';
import { LostEntriesError } from '../errors.js';
import { isMember } from '../membership/confchange.js';
import { type Append, type Heartbeat, type InstallSnapshot, MessageType } from '../messages.js';
import { type Entry, index, term } from '../types.js';
import { checkLeaderTerm, checkLeaderTermFrom, checkSameEntry, entryChecksum } from './divergence.js';

/** Checks that indexes are contiguous and that terms neither decrease nor exceed the leader's. */
function wellFormed(append: Append): boolean {
  let previousIndex: number = append.prevIndex;
  let previousTerm: number = append.prevTerm;
  for (const entry of append.entries) {
    if (entry.index !== previousIndex + 1 || entry.term < previousTerm || entry.term > append.term) return false;
    previousIndex = entry.index;
    previousTerm = entry.term;
  }
  return append.prevTerm <= append.term;
}

/**
 * Acknowledges the log up to `upTo`, once it is durable. The leader counts the acknowledgement towards a commit, so
 * sending it earlier would let a power cut lose a committed entry.
 */
function accept(core: CoreState, request: Append | InstallSnapshot, upTo: number): void {
  core.outbox.sendAfterAppend({
    type: MessageType.AppendResponse,
    from: core.id,
    to: request.from,
    term: core.term,
    reject: false,
    matchIndex: index(upTo),
    defersCommits: core.defersCommits,
  });
}

export function handleAppend(core: CoreState, append: Append): void {
  const { log } = core;
  if (!wellFormed(append)) return;
  checkLeaderTermFrom(log, append.termStartIndex, append.term);
  checkLeaderTerm(log, append.prevIndex, append.prevTerm);
  // A delayed Append can start in the compacted part of our log, where entries cannot be compared. Every leader holds
  // all committed entries, so we acknowledge that part, and it continues from there.
  if (append.prevIndex < log.base) {
    accept(core, append, log.base);
    return;
  }
  // A group's initial configuration is not in its log, so a joining replica cannot learn it from entries. It rejects
  // every Append, even at index 0, which makes the leader send a snapshot with the configuration.
  const joining = core.conf.voters.length === 0;
  if (joining || !log.matches(append.prevIndex, append.prevTerm)) {
    reject(core, append);
    return;
  }
  checkSameEntry(log, append.prevIndex, append.prevChecksum);
  appendEntries(core, append.entries);
  const lastNew = append.prevIndex + append.entries.length;
  // This Append proves only that our log equals the leader's up to `lastNew`. Later entries may be left from an earlier
  // leader, and must not be committed by this leader's commit index.
  log.commitTo(Math.min(append.commit, lastNew));
  // If the leader's log ended with this Append and we have committed more, either the Append was delayed or the leader
  // lacks committed entries. Only the leader can tell, from an acknowledgement beyond its log.
  accept(core, append, append.reachesLogEnd ? Math.max(lastNew, log.commit) : lastNew);
}

/** Truncates only on a conflict, since a delayed Append must not remove acknowledged entries (section 3.5). */
function appendEntries(core: CoreState, entries: readonly Entry[]): void {
  const { log } = core;
  for (const entry of entries) {
    if (entry.index <= log.last) {
      checkLeaderTerm(log, entry.index, entry.term);
      if (log.termOrZero(entry.index) === entry.term) {
        checkSameEntry(log, entry.index, entryChecksum(entry));
        continue;
      }
      log.truncateFrom(entry.index);
      core.writes.truncated(entry.index);
    }
    log.append(entry);
  }
}

/** Rejects an Append, hinting at the last index where the logs may match. */
function reject(core: CoreState, append: Append): void {
  const { log } = core;
  const hint = log.lastIndexWithTermAtMost(Math.min(append.prevIndex, log.last), append.prevTerm);
  core.outbox.send({
    type: MessageType.AppendResponse,
    from: core.id,
    to: append.from,
    term: core.term,
    reject: true,
    prevIndex: append.prevIndex,
    hintIndex: index(hint),
    hintTerm: term(log.termOrZero(hint)),
  });
}

/**
 * Applies a heartbeat's commit index, which never exceeds what we acknowledged. Throws if that entry is missing (say,
 * after restoring an old disk image) rather than committing a different one. Only entries of the leader's term can be
 * verified here; older ones are committed through Appends.
 */
function commitFromHeartbeat({ log }: CoreState, { commit, term: leaderTerm, isCommitInTerm }: Heartbeat): void {
  const own = log.termOrZero(commit);
  if (commit > log.last || own === leaderTerm) log.commitTo(commit);
  else if (isCommitInTerm && commit > log.commit)
    throw new LostEntriesError(`entry ${commit} of term ${leaderTerm} is committed, here it is of term ${own}`);
}

export function handleHeartbeat(core: CoreState, heartbeat: Heartbeat): void {
  checkLeaderTermFrom(core.log, heartbeat.commitBound, heartbeat.term);
  commitFromHeartbeat(core, heartbeat);
  core.outbox.send({
    type: MessageType.HeartbeatResponse,
    from: core.id,
    to: heartbeat.from,
    term: core.term,
    sentTick: heartbeat.sentTick,
    readRound: heartbeat.readRound,
    nonce: 0,
  });
}

/** Restores from a fully received snapshot, unless it is obsolete. */
export function handleInstallSnapshot(core: CoreState, install: InstallSnapshot): void {
  const { log } = core;
  const snapshot = install.snapshot;
  if (snapshot.term > install.term) return;
  checkLeaderTerm(log, snapshot.index, snapshot.term);
  // Restoring a snapshot at or below the commit index would move the state backwards. One whose configuration lacks
  // this replica dates from before it was added; the leader sends a newer one.
  if (snapshot.index <= log.commit || !isMember(snapshot.conf, core.id)) {
    accept(core, install, log.commit);
    return;
  }
  if (log.matches(snapshot.index, snapshot.term)) {
    // The log already covers the snapshot and may hold later entries, so only advance the commit index.
    log.commitTo(snapshot.index);
    accept(core, install, log.commit);
    return;
  }
  // The entry at the snapshot's index is missing or conflicts, so the whole log is discarded.
  log.restore(snapshot);
  core.writes.restarted();
  core.conf = snapshot.conf;
  core.confIndex = snapshot.index;
  accept(core, install, snapshot.index);
}
