/**
 * Leader side of log replication (sections 3.5, 10.2.1). Appends are pipelined and flow-controlled. They are built when
 * the driver takes a Ready, so that proposals are batched.
 */
import type { CoreState } from './core-state.js';
import type { Leadership } from './leadership.js';
import { message } from './messages.js';
import type { MemberProgress } from './progress.js';
import { index, type Message, MessageType, NO_ENTRIES, type ReplicaId, term } from './types.js';

/**
 * Advances the commit index to the quorum's. Only entries of the current term are committed by counting replicas
 * (section 3.6.2; Figure 8 of the Raft paper).
 */
export function maybeCommit(core: CoreState): boolean {
  const lead = core.leading as Leadership;
  const replicated = Math.min(lead.quorumIndex(), core.log.last);
  if (replicated <= core.log.commit || core.log.termOrZero(replicated) !== core.term) return false;
  return core.log.commitTo(replicated);
}

/** Counts the leader's own durable entries like a follower's acknowledgement (section 10.2.1). */
export function ownLogPersisted(core: CoreState): void {
  const self = core.leading?.self;
  if (self?.acknowledge(core.log.stable)) maybeCommit(core);
}

function needsSnapshot(core: CoreState, member: MemberProgress): boolean {
  return member.next < core.log.first;
}

function wantsAppend(core: CoreState, member: MemberProgress): boolean {
  if (!member.wantsAppend(core.log.last, core.log.commit)) return false;
  return member.recentActive || !needsSnapshot(core, member);
}

export function hasAppends(core: CoreState): boolean {
  const lead = core.leading as Leadership;
  for (const member of lead.members) {
    if (member.snapshotDue || (member.id !== core.id && wantsAppend(core, member))) return true;
  }
  return false;
}

/** Sends all Appends that flow control allows. */
export function sendAppends(core: CoreState): void {
  for (const member of (core.leading as Leadership).members) {
    if (member.id === core.id) continue;
    while (wantsAppend(core, member)) {
      if (needsSnapshot(core, member)) member.becomeSnapshot();
      else sendAppend(core, member);
    }
  }
}

function sendAppend(core: CoreState, member: MemberProgress): void {
  const { log, options } = core;
  const previous = member.next - 1;
  let entries = NO_ENTRIES;
  let bytes = 0;
  if (member.canSendEntries(log.last)) {
    const limit = member.state === 'replicate' ? member.inflights.freeBytes : options.maxInflightBytes;
    entries = log.slice(member.next, Math.min(options.maxMessageBytes, limit));
    bytes = log.sliceBytes(entries);
  }
  core.outbox.send(
    message(MessageType.Append, core.id, member.id, core.term, {
      index: index(previous),
      logTerm: term(log.termOrZero(previous)),
      // Capped at what the follower will have matched; its log may diverge after that.
      commit: index(Math.min(log.commit, previous + entries.length)),
      entries,
    }),
  );
  member.sent(entries.length, bytes, log.commit);
}

export function sendHeartbeats(core: CoreState): void {
  const lead = core.leading as Leadership;
  for (const member of lead.members) if (member.id !== core.id) sendHeartbeat(core, lead, member);
}

/** Skips learners, whose responses do not count towards a ReadIndex round. */
export function sendHeartbeatsToVoters(core: CoreState): void {
  const lead = core.leading as Leadership;
  for (const member of lead.members) {
    if (member.id === core.id) continue;
    if (lead.voters.includes(member) || lead.outgoing.includes(member)) sendHeartbeat(core, lead, member);
  }
}

function sendHeartbeat(core: CoreState, lead: Leadership, member: MemberProgress): void {
  // The follower's log may diverge after `match`.
  const commit = Math.min(member.match, core.log.commit);
  core.outbox.send(
    message(MessageType.Heartbeat, core.id, member.id, core.term, {
      // Used only by the runtime, to bound follower staleness.
      index: index(core.commitBound),
      commit: index(commit),
      reject: core.log.termOrZero(commit) === core.term,
      logTerm: term(lead.now + 1),
      context: lead.reads.inFlight,
    }),
  );
}

export function handleAppendResponse(core: CoreState, response: Message): void {
  const lead = core.leading as Leadership;
  const member = lead.member(response.from);
  // Ignore non-members and acknowledgements past the end of our log.
  if (member === undefined || (!response.reject && response.index > core.log.last)) return;
  lead.markActive(member);
  if (response.reject) {
    backTrack(core, member, response);
    return;
  }
  const empty = response.index === member.next - 1;
  const advanced = member.acknowledge(response.index);
  if (!advanced && !(member.match === response.index && member.state === 'probe')) return;
  if (member.state === 'probe') {
    member.probeAccepted(empty);
  } else if (member.state === 'replicate') {
    member.inflights.freeTo(response.index);
  } else if (member.match + 1 >= core.log.first) {
    // The follower has installed a snapshot and can continue from the log.
    member.becomeReplicate();
  }
  maybeCommit(core);
}

/**
 * Skips conflicting entries a term at a time: probes our last entry, at or before the follower's hint, whose term is
 * not above the follower's term there.
 */
function backTrack(core: CoreState, member: MemberProgress, response: Message): void {
  // All logs match at index 0, so only a joining replica rejects it.
  if (member.state === 'probe' && member.next === 1 && response.index === 0) {
    member.becomeSnapshot();
    return;
  }
  let probe: number = response.hint;
  if (response.logTerm > 0) probe = core.log.lastIndexWithTermAtMost(probe, response.logTerm);
  member.backTrack(response.index, probe);
}

/** Returns the sender's progress, or undefined if it is not a member. */
export function handleHeartbeatResponse(core: CoreState, response: Message): MemberProgress | undefined {
  const lead = core.leading as Leadership;
  const member = lead.member(response.from);
  if (member === undefined) return undefined;
  lead.onHeartbeatAck(member, response.logTerm === 0 ? lead.now : response.logTerm - 1);
  // Resume once per interval, since ReadIndex rounds send far more heartbeats than probing needs.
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
  member.next = Math.max(member.next, core.log.first, ok ? at + 1 : 0);
  // Wait for the next heartbeat response before probing or requesting another snapshot.
  member.paused = true;
}

/** Followers that wait for a snapshot and were not listed in this heartbeat interval. */
export function takeSnapshotsDue(core: CoreState): readonly ReplicaId[] {
  const due: ReplicaId[] = [];
  for (const member of (core.leading as Leadership).members) {
    if (!member.snapshotDue) continue;
    member.snapshotDue = false;
    due.push(member.id);
  }
  return due;
}
