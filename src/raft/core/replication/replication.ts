/**
 * Leader side of log replication (section 3.5). Appends are pipelined and flow-controlled. They are built when the
 * driver takes a Ready, so that proposals are batched (section 10.2.2).
 */

import type { CoreState } from '../core-state.ts';
import { DivergedError } from '../errors.ts';
import type { Leadership } from '../leadership/leadership.ts';
import { entryBytes } from '../log/log-view.ts';
import { type AppendAcceptance, type AppendRejection, type HeartbeatResponse, MessageType } from '../messages.ts';
import { type Entry, index, NO_ENTRIES, type ReplicaId, type Term } from '../types.ts';
import { checksumAt } from './divergence.ts';
import type { MemberProgress } from './progress.ts';

/**
 * Advances the commit index to the highest entry that a quorum holds, but only if that entry is of the current term
 * (section 3.6.2, Figure 3.7). Earlier entries are committed along with it.
 *
 * An entry of an earlier term can be overwritten even when a majority holds it. Among A, B and C:
 *
 * 1. A leads term 2 and stores x at index 5. C then leads term 3 and stores y at index 5. Neither entry is replicated.
 * 2. A leads term 4 and copies x to B, so a majority holds x.
 * 3. A crashes. B votes for C, whose last term, 3, is later than B's 2. C replaces x with y.
 *
 * Once B also holds an entry of term 4, it rejects C, and x is safe.
 */
export function maybeCommit(core: CoreState): boolean {
  const lead = core.leadership;
  const replicated = Math.min(lead.quorumIndex(), core.log.last);
  if (replicated <= core.log.commit || core.log.termOrZero(replicated) !== core.term) return false;
  return core.log.commitTo(replicated);
}

/**
 * Counts the leader's own durable entries like a follower's acknowledgement (section 10.2.1). The leader sends entries
 * while it is still writing them, so an entry in its memory must not count. Otherwise leader A could commit an entry
 * that only B has stored, lose it in a power cut, and then elect C, which never had it. A majority of followers may
 * commit an entry before the leader's own write has finished.
 */
export function ownLogPersisted(core: CoreState): void {
  const self = core.leading?.self;
  if (self?.acknowledge(core.log.stable)) maybeCommit(core);
}

/** The first entry that can be sent, from memory or from disk. */
export const firstRetained = (core: CoreState): number => (core.leading?.retained.base ?? core.log.base) + 1;

const termAt = (core: CoreState, at: number): Term | null =>
  at < core.log.base ? core.leadership.retained.termAt(at) : core.log.termAt(at);

function needsSnapshot(core: CoreState, member: MemberProgress): boolean {
  return member.next < firstRetained(core);
}

function wantsAppend(core: CoreState, member: MemberProgress): boolean {
  const { log } = core;
  const awaitsDisk = member.next < log.first && !needsSnapshot(core, member);
  const needsNotice = member.needsCommitNotice(log.commit, core.leadership.awaitedIndex);
  if (!needsNotice && !member.wantsAppend(log.last, !awaitsDisk)) return false;
  // A snapshot is expensive and holds back log compaction, so none is started for a member that appears to be down.
  return member.recentActive || !needsSnapshot(core, member);
}

export function hasAppends(core: CoreState): boolean {
  const lead = core.leadership;
  for (const member of lead.members) {
    if (member.snapshotDue || (member.id !== core.id && wantsAppend(core, member))) return true;
  }
  return false;
}

/** Sends all Appends that flow control allows. */
export function sendAppends(core: CoreState): void {
  for (const member of core.leadership.members) {
    if (member.id === core.id) continue;
    while (wantsAppend(core, member)) {
      if (needsSnapshot(core, member)) member.becomeSnapshot();
      else sendFromMemory(core, member);
    }
  }
}

function sendFromMemory(core: CoreState, member: MemberProgress): void {
  const { log, options } = core;
  if (member.next < log.first || !member.canSendEntries(log.last)) return sendAppend(core, member, NO_ENTRIES, 0);
  const limit = member.state === 'replicate' ? member.inflights.freeBytes : options.maxInflightBytes;
  const entries = log.slice(member.next, Math.min(options.maxMessageBytes, limit));
  sendAppend(core, member, entries, log.sliceBytes(entries));
}

/** See `RaftCore.sendRetained`. */
export function sendRetained(core: CoreState, id: ReplicaId, entries: readonly Entry[], windowBytes: number): void {
  const member = core.leading?.member(id);
  if (member?.state !== 'replicate' || member.next !== entries[0]?.index || needsSnapshot(core, member)) return;
  const { inflights } = member;
  for (let to = 0; to < entries.length && !inflights.full && inflights.bytes < windowBytes;) {
    const from = to;
    // Several messages per window keep the link busy while the follower writes the first.
    const limit = Math.min(core.options.maxMessageBytes, inflights.freeBytes, windowBytes / 8);
    let bytes = 0;
    for (; to < entries.length && (to === from || bytes + entryBytes(entries[to]!) <= limit); to++) {
      const entry = entries[to]!;
      if (entry.index !== member.next + to - from || entry.term !== termAt(core, entry.index))
        throw new Error(`invariant: entry ${entry.index} of term ${entry.term} was read back, but is not in the log`);
      bytes += entryBytes(entry);
    }
    sendAppend(core, member, entries.slice(from, to), bytes);
  }
}

function sendAppend(core: CoreState, member: MemberProgress, entries: readonly Entry[], bytes: number): void {
  const { log } = core;
  const previous = member.next - 1;
  const prevTerm = termAt(core, previous);
  if (prevTerm === null || previous < member.match)
    throw new Error(
      `invariant: replica ${member.id} has matched ${member.match}, and is sent what follows ${previous} in (${log.base}, ${log.last}]`,
    );
  core.outbox.send({
    type: MessageType.Append,
    from: core.id,
    to: member.id,
    term: core.term,
    prevIndex: index(previous),
    prevTerm,
    // The checksum lets the follower detect diverged logs (divergence.ts). Once the logs match, it would add nothing.
    prevChecksum: member.state === 'probe' || member.isFirstAppend ? checksumAt(log, previous) : 0,
    entries,
    // After this Append's last entry, the follower may hold entries of an earlier leader, which it must not commit. The
    // follower applies the same bound (`handleAppend`).
    commit: index(Math.min(log.commit, previous + entries.length)),
    termStartIndex: index(core.leadership.firstOwn),
    reachesLogEnd: previous + entries.length === log.last,
  });
  member.sent(entries.length, bytes, log.commit);
}

export function sendHeartbeats(core: CoreState): void {
  const lead = core.leadership;
  for (const member of lead.members) if (member.id !== core.id) sendHeartbeat(core, lead, member);
}

/** Skips learners, whose responses do not count towards a ReadIndex round. */
export function sendHeartbeatsToVoters(core: CoreState): void {
  const lead = core.leadership;
  for (const member of lead.members) {
    if (member.id === core.id) continue;
    if (lead.voters.includes(member) || lead.outgoing.includes(member)) sendHeartbeat(core, lead, member);
  }
}

function sendHeartbeat(core: CoreState, lead: Leadership, member: MemberProgress): void {
  // A heartbeat has no consistency check, so its commit index is capped at `match`, as in etcd. Beyond `match`, the
  // follower may hold entries of an earlier leader, which a higher commit index would make it apply.
  const commit = Math.min(member.match, core.log.commit);
  core.outbox.send({
    type: MessageType.Heartbeat,
    from: core.id,
    to: member.id,
    term: core.term,
    commit: index(commit),
    isCommitInTerm: core.log.termOrZero(commit) === core.term,
    commitBound: index(core.commitBound),
    sentTick: lead.now + 1,
    readRound: lead.reads.inFlight,
    echoedNonce: 0,
  });
}

export function handleAppendResponse(core: CoreState, response: AppendAcceptance | AppendRejection): void {
  const lead = core.leadership;
  const member = lead.member(response.from);
  // A removed member may still respond.
  if (member === undefined) return;
  // A leader's log only grows, so the member has committed entries that this leader never had. Leader Completeness
  // (section 3.6.3) rules that out, unless a voter has lost synced data.
  if (!response.reject && response.matchIndex > core.log.last) {
    throw new DivergedError(
      `replica ${member.id} has committed entry ${response.matchIndex}, but this leader's log ends at ${core.log.last}`,
    );
  }
  lead.markActive(member);
  if (response.reject) {
    backTrack(core, member, response);
    return;
  }
  member.defersCommits = response.defersCommits;
  // An acknowledgement that ends just before `next` responds to an Append without entries.
  const empty = response.matchIndex === member.next - 1;
  const advanced = member.acknowledge(response.matchIndex);
  // A repeated acknowledgement changes nothing, unless it responds to a probe: it then shows where the logs match.
  if (!advanced && !(member.match === response.matchIndex && member.state === 'probe')) return;
  if (member.state === 'probe') {
    member.probeAccepted(empty);
  } else if (member.state === 'replicate') {
    member.inflights.freeTo(response.matchIndex);
  } else if (member.match + 1 >= firstRetained(core)) {
    // The follower has installed a snapshot and can continue from the log.
    member.becomeReplicate();
  }
  maybeCommit(core);
}

/**
 * Moves `next` back after a rejection. The next probe is at our last entry, at or before the follower's hint, whose
 * term is not above the follower's term there. Our entries between the two have later terms than the follower's, and
 * cannot match. This skips a term per round trip instead of an entry. Section 3.5 suggests the idea; this form of it is
 * etcd's.
 */
function backTrack(core: CoreState, member: MemberProgress, response: AppendRejection): void {
  // All logs match at index 0, so only a joining replica rejects that. It needs a snapshot to learn the configuration.
  if (member.state === 'probe' && member.next === 1 && response.prevIndex === 0) {
    member.becomeSnapshot();
    return;
  }
  let probe: number = response.hintIndex;
  if (response.hintTerm > 0) probe = core.log.lastIndexWithTermAtMost(probe, response.hintTerm);
  member.backTrack(response.prevIndex, probe);
}

/** Returns the sender's progress, or undefined if it is not a member. */
export function handleHeartbeatResponse(core: CoreState, response: HeartbeatResponse): MemberProgress | undefined {
  const lead = core.leadership;
  const member = lead.member(response.from);
  if (member === undefined) return undefined;
  lead.onHeartbeatAck(member, response.sentTick === 0 ? lead.now : response.sentTick - 1);
  // A response shows that the member is reachable, so another probe may be sent. ReadIndex rounds cause many
  // heartbeats, however, and each would trigger one. The member is therefore resumed only once per interval.
  if (member.resumedBeat !== lead.beat) {
    member.resumedBeat = lead.beat;
    member.paused = false;
  }
  return member;
}

export function reportUnreachable(core: CoreState, id: ReplicaId): void {
  const member = core.leading?.member(id);
  if (member?.state === 'replicate') member.onSendFailed();
}

/**
 * Returns the follower to `probe`. It is probed after a failure too, because a fork may have given it the state. If it
 * rejects the probe, it will be listed in `snapshotsTo` again.
 */
export function reportSnapshot(core: CoreState, id: ReplicaId, ok: boolean, at: number): void {
  const member = core.leading?.member(id);
  if (member?.state !== 'snapshot') return;
  member.becomeProbe();
  member.next = Math.max(member.next, firstRetained(core), ok ? at + 1 : 0);
  // After a failed transfer, an immediate probe would be rejected and start the next snapshot in a tight loop. The next
  // heartbeat response resumes the member.
  member.paused = true;
}

/** Returns the followers that wait for a snapshot, each at most once per heartbeat interval. */
export function takeSnapshotsDue(core: CoreState): readonly ReplicaId[] {
  const due: ReplicaId[] = [];
  for (const member of core.leadership.members) {
    if (!member.snapshotDue) continue;
    member.snapshotDue = false;
    due.push(member.id);
  }
  return due;
}
