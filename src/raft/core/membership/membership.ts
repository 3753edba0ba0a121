/**
 * Membership changes (chapter 4). One change is pending at a time, and takes effect when its entry is applied.
 *
 * The commit index is persisted only along with other writes, so a restarted member can fall back to the previous
 * configuration and need votes from removed members. The leader therefore appends a no-op after changing the voters.
 * Once it commits, a majority durably knows the change and the configuration is "settled". Removed replicas must not be
 * deleted before that.
 */

import { type CoreState, NO_DATA } from '../core-state.js';
import type { Leadership } from '../leadership/leadership.js';
import { MessageType } from '../messages.js';
import { finishRound } from '../reads/reads.js';
import { maybeCommit } from '../replication/replication.js';
import {
  type ConfChange,
  type ConfChangeResult,
  type ConfState,
  EntryKind,
  index,
  type Member,
  NO_REPLICA,
  type ReplicaId,
} from '../types.js';
import { isJoint, nextConf } from './confchange.js';
import { decodeConfChange, encodeConfChange } from './confchange-codec.js';

const LEAVE: ConfChange = { steps: [], transition: 'auto' };

type Reason = (ConfChangeResult & { ok: false })['reason'];
const reject = (reason: Reason, detail: string): ConfChangeResult => ({ ok: false, reason, detail });

/** Proposes a change. `seenAt` is the `confIndex` the caller based it on, which fences delayed requests. */
export function proposeConfChange(core: CoreState, change: ConfChange, seenAt: number | null): ConfChangeResult {
  const lead = core.leading;
  if (lead === null) return reject('not_leader', 'only the leader can change the membership');
  if (lead.transferTo !== NO_REPLICA)
    return reject('transferring', `leadership is being transferred to ${lead.transferTo}`);
  // An earlier leader may have appended a change that we never received. If we committed another one, that leader could
  // still be elected with a majority that does not intersect ours. Committing an entry of our term first rules out its
  // election (Ongaro, "bug in single-server membership changes", raft-dev, July 2015).
  if (!core.committedInTerm) {
    return reject('term_not_committed', "the leader's first entry of its term is not committed yet");
  }
  const pending = core.log.firstUnappliedConf;
  // Majorities are certain to intersect only between consecutive configurations, so changes must not overlap.
  if (pending !== 0) return reject('change_in_progress', `the change at ${pending} is not applied yet`);
  if (seenAt !== null && seenAt !== core.confIndex) {
    return reject('outdated', `the configuration index is ${core.confIndex}, not ${seenAt}`);
  }
  if (isJoint(core.conf) && change.steps.length > 0) {
    return reject('change_in_progress', 'the joint configuration has to be left first');
  }
  const next = nextConf(core.conf, change);
  if (!next.ok) return reject('invalid', next.detail);
  const behind = learnerBehind(core, lead, change);
  if (behind !== NO_REPLICA) return reject('learner_behind', `learner ${behind} has not caught up`);
  core.appendOwn(EntryKind.ConfChange, encodeConfChange(change));
  return { ok: true, first: index(core.log.last), term: core.term };
}

/** Returns the first learner that the change would promote before it has caught up (section 4.2.1). */
function learnerBehind(core: CoreState, lead: Leadership, change: ConfChange): ReplicaId {
  for (const step of change.steps) {
    if (step.op !== 'add_voter') continue;
    const { id } = step.member;
    if (!core.conf.learners.some((member) => member.id === id)) continue;
    const progress = lead.member(id);
    if (progress === undefined || progress.state !== 'replicate' || progress.match < lead.caughtUpMark) return id;
  }
  return NO_REPLICA;
}

/** Advances the applied index to `to` and activates the membership changes up to it. */
export function appliedTo(core: CoreState, to: number): void {
  const { log } = core;
  if (to > log.handedToApply) {
    throw new Error(`invariant: applied ${to}, but handed out only up to ${log.handedToApply}`);
  }
  for (let at = log.firstUnappliedConf; at !== 0 && at <= to; at = log.firstUnappliedConf) {
    const change = decodeConfChange(log.at(at).data);
    const next = nextConf(core.conf, change);
    if (!next.ok) throw new Error(`invariant: the membership change at ${at} cannot be applied: ${next.detail}`);
    log.appliedTo(at);
    core.confIndex = at;
    switchTo(core, next.conf);
  }
  log.appliedTo(to);
  maybeFinishChange(core);
}

function switchTo(core: CoreState, conf: ConfState): void {
  const before = core.conf;
  core.conf = conf;
  const lead = core.leading;
  if (lead === null) {
    const candidate = core.role === 'candidate' || core.role === 'pre_candidate';
    if (candidate && !core.isVoter) core.becomeFollower(core.term, NO_REPLICA);
    return;
  }
  if (!core.isVoter) {
    stepDownRemoved(core, lead);
    return;
  }
  lead.setConf(conf, core.log.last + 1);
  if (quorumChanges(before, conf)) lead.settlesAt = 0;
  if (!transferContinues(lead, conf)) lead.transferTo = NO_REPLICA;
  // With fewer voters, the acknowledgements that have already arrived may form a quorum. No further response need come
  // to trigger the commit or the pending reads, so both are checked now.
  maybeCommit(core);
  finishRound(core, lead);
}

/**
 * A transfer to a departing voter is aborted, unless TimeoutNow was sent and it can still campaign. Its campaign ends
 * this term regardless, and appending more entries would make it lose and leave the group without a leader.
 */
function transferContinues({ transferTo, timeoutNowSent }: Leadership, { voters, outgoing }: ConfState): boolean {
  const isTarget = ({ id }: Member): boolean => id === transferTo;
  return voters.some(isTarget) || (timeoutNowSent && outgoing.some(isTarget));
}

/**
 * True if the old majority stops being required: the voters change directly, or a joint configuration ends. Additions
 * count too, since two of three voters can form a majority without the old leader.
 */
function quorumChanges(before: ConfState, after: ConfState): boolean {
  if (after.outgoing.length > 0) return false;
  const stay = new Set(after.voters.map(({ id }) => id));
  return (
    before.outgoing.length > 0 || before.voters.length !== stay.size || before.voters.some(({ id }) => !stay.has(id))
  );
}

/** Steps down after removal (section 4.2.2) and tells an up-to-date voter to campaign immediately. */
function stepDownRemoved(core: CoreState, lead: Leadership): void {
  let successor = NO_REPLICA;
  for (const { id } of core.conf.voters) {
    if (id !== core.id && lead.member(id)?.match === core.log.last) successor = id;
  }
  if (successor !== NO_REPLICA)
    core.outbox.send({ type: MessageType.TimeoutNow, from: core.id, to: successor, term: core.term });
  core.becomeFollower(core.term, NO_REPLICA);
}

/** Appends the entry that leaves a joint configuration or settles a change, if one is due. */
export function maybeFinishChange(core: CoreState): void {
  const lead = core.leading;
  if (lead === null || lead.transferTo !== NO_REPLICA) return;
  if (core.log.firstUnappliedConf !== 0 || !core.committedInTerm) return;
  if (core.conf.autoLeave) {
    core.appendOwn(EntryKind.ConfChange, encodeConfChange(LEAVE));
  } else if (lead.settlesAt === 0) {
    core.appendOwn(EntryKind.Noop, NO_DATA);
    lead.settlesAt = core.log.last;
  }
}

/** See `RaftCore.confSettled`. */
export function isSettled(core: CoreState): boolean {
  const lead = core.leading;
  const settled = lead !== null && lead.settlesAt !== 0 && core.log.commit >= lead.settlesAt;
  return settled && core.log.firstUnappliedConf === 0;
}
