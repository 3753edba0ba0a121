/**
 * Follower side of log replication (sections 3.5, 5.1): handles Append, Heartbeat and InstallSnapshot. Acceptances are
 * sent only after the entries are durable; rejections are sent immediately.
 */

import type { CoreState } from '../core-state.ts';
import { LostEntriesError } from '../errors.ts';
import { isMember } from '../membership/confchange.ts';
import { type Append, type Heartbeat, type InstallSnapshot, MessageType } from '../messages.ts';
import { type Entry, index, term } from '../types.ts';
import { checkLeaderTerm, checkLeaderTermFrom, checkSameEntry, entryChecksum } from './divergence.ts';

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
 * Acknowledges the log up to `upTo`, once it is durable (section 3.8). The leader counts the acknowledgement towards a
 * commit. If it were sent earlier, a power cut could leave a committed entry on a minority, and the others could elect
 * a leader without it.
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
  // A delayed Append can start in the compacted part of our log, where entries cannot be compared. That part is
  // committed, and every leader holds all committed entries (section 3.6.3). So we acknowledge up to the compaction
  // point, and the leader continues from there.
  if (append.prevIndex < log.base) {
    accept(core, append, log.base);
    return;
  }
  // A group's initial configuration is not in its log, so a joining replica cannot learn it from entries. It rejects
  // every Append, even at index 0, which makes the leader send a snapshot with the configuration. This rule is ours.
  const joining = core.conf.voters.length === 0;
  // The consistency check (section 3.5): entries are accepted only after an entry with the index and term that the
  // leader names. By induction, two logs that share an entry are equal up to it (Log Matching). Without the check, we
  // could keep a deposed leader's entry 5, append this leader's entry 6, and apply both when 6 commits.
  if (joining || !log.matches(append.prevIndex, append.prevTerm)) {
    reject(core, append);
    return;
  }
  checkSameEntry(log, append.prevIndex, append.prevChecksum);
  appendEntries(core, append.entries);
  const lastNew = append.prevIndex + append.entries.length;
  // This Append proves that our log equals the leader's only up to `lastNew`, so we commit no further (section 3.5,
  // Figure 3.1). A later entry may be left from a deposed leader, while the group has committed another at its index.
  log.commitTo(Math.min(append.commit, lastNew));
  // Normally we acknowledge only what was compared. If we have committed entries beyond the end of the leader's log,
  // however, either this Append was delayed or the leader lacks committed entries. We then acknowledge our commit
  // index, and the leader stops if its log is still shorter (`handleAppendResponse`).
  accept(core, append, append.reachesLogEnd ? Math.max(lastNew, log.commit) : lastNew);
}

/**
 * Appends the entries that the log lacks. An existing entry with another term conflicts with the leader's, and is
 * removed with all that follow it (section 3.5). They cannot be committed, or the leader would have them.
 *
 * Nothing is removed without a conflict. Suppose that we have acknowledged entries 5 and 6, and a delayed Append with
 * only entry 5 arrives. Cutting the log after 5 would drop an entry that the leader has counted towards a commit.
 */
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

/** Rejects an Append, with a hint at the last index where the logs may match. See `backTrack` in replication.ts. */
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
 * Adopts a heartbeat's commit index, which the leader caps at what we have acknowledged. We do not rely on that alone,
 * because a disk that was restored from an old copy may lack the entry or hold another in its place:
 *
 * - If our entry is of the leader's term, it came from this leader, and is committed.
 * - If we have no such entry, or ours is older although the leader's is of its own term, we have lost data and throw.
 * - Otherwise the heartbeat does not show whether the entries are equal, and a later Append commits ours.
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

/** Handles a fully received snapshot (section 5.1). It replaces the log only if the log lacks its last entry. */
export function handleInstallSnapshot(core: CoreState, install: InstallSnapshot): void {
  const { log } = core;
  const snapshot = install.snapshot;
  if (snapshot.term > install.term) return;
  checkLeaderTerm(log, snapshot.index, snapshot.term);
  // Restoring a snapshot at or below the commit index would move the state backwards. A snapshot whose configuration
  // lacks this replica was taken before the replica was added; the leader will send a newer one.
  if (snapshot.index <= log.commit || !isMember(snapshot.conf, core.id)) {
    accept(core, install, log.commit);
    return;
  }
  if (log.matches(snapshot.index, snapshot.term)) {
    // The log already holds everything in the snapshot, so only the commit index advances. Discarding the log would
    // drop later entries that we may have acknowledged.
    log.commitTo(snapshot.index);
    accept(core, install, log.commit);
    return;
  }
  // The entry at the snapshot's index is missing or conflicts. Any entries after it follow an entry that was never
  // committed, so the whole log is discarded. The configuration comes from the snapshot too: we will never apply the
  // changes that it covers, and would otherwise count votes among outdated members.
  log.restore(snapshot);
  core.writes.restarted();
  core.conf = snapshot.conf;
  core.confIndex = snapshot.index;
  accept(core, install, snapshot.index);
}
