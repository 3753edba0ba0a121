/**
 * Membership changes (chapter 4). Quorums are certain to intersect only between consecutive configurations, so no
 * replica may act under a configuration that is two changes old.
 *
 * In section 4.1, a change takes effect as soon as it is in a replica's log. As in etcd, ours takes effect when it is
 * applied, so a configuration never has to be rolled back. Three rules keep that safe:
 *
 * 1. A leader appends a change only after it has applied the previous one (`proposeConfChange`).
 * 2. An Append carries the commit index, which the follower writes together with the entries. A replica that holds a
 *    change therefore knows that the previous one is committed, even after a restart.
 * 3. A replica does not campaign before it has applied the changes that it knows to be committed (`startElection`).
 *
 * A replica can still be one change behind. The commit index is written only along with other data, so a restarted
 * member can fall back to the previous configuration and need votes from removed members. We therefore have the leader
 * append a no-op after changing the voters. Once the no-op commits, a majority has stored that the change is committed,
 * and the configuration is "settled". Removed replicas must not be deleted before that.
 */

import { type CoreState, NO_DATA } from '../core-state.ts';
import type { Leadership } from '../leadership/leadership.ts';
import { MessageType } from '../messages.ts';
import { finishRound } from '../reads/reads.ts';
import { maybeCommit } from '../replication/replication.ts';
import {
  type ConfChange,
  type ConfChangeResult,
  type ConfState,
  EntryKind,
  index,
  type Member,
  NO_REPLICA,
  type ReplicaId,
} from '../types.ts';
import { isJoint, nextConf } from './confchange.ts';
import { decodeConfChange, encodeConfChange } from './confchange-codec.ts';

const LEAVE: ConfChange = { steps: [], transition: 'auto' };

type Reason = (ConfChangeResult & { ok: false })['reason'];
const reject = (reason: Reason, detail: string): ConfChangeResult => ({ ok: false, reason, detail });

/** Proposes a change. `seenAt` is the `confIndex` the caller based it on, which fences delayed requests. */
export function proposeConfChange(core: CoreState, change: ConfChange, seenAt: number | null): ConfChangeResult {
  const lead = core.leading;
  if (lead === null) return reject('not_leader', 'only the leader can change the membership');
  if (lead.transferTo !== NO_REPLICA)
    return reject('transferring', `leadership is being transferred to ${lead.transferTo}`);
  // An earlier leader may have appended a change that we never received. Its change and ours would start from the same
  // configuration, but their majorities need not intersect, so that leader could be elected again and overwrite what we
  // commit. Committing an entry of our term first rules out its election. This rule is a later correction to
  // section 4.1 (Ongaro, "bug in single-server membership changes", raft-dev, July 2015).
  if (!core.committedInTerm) {
    return reject('term_not_committed', "the leader's first entry of its term is not committed yet");
  }
  const pending = core.log.firstUnappliedConf;
  // One change at a time (section 4.1). If D and E were added to {A, B, C} by overlapping changes, A and B would be a
  // majority of the first configuration while C, D and E are a majority of the last.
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

/**
 * Returns the first learner that the change would promote before it has caught up (section 4.2.1). A voter that lags
 * enlarges the quorum without helping to reach it: with three voters and an empty fourth, one failure stops all commits
 * until the fourth has caught up. A replica that is added directly as a voter is not checked.
 */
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
 * False if the new configuration aborts the transfer, because the target is no longer an incoming voter. The exception
 * is an outgoing voter that has been sent TimeoutNow. Its campaign will end this term in any case. If we aborted and
 * appended more entries, it would lose the election and leave the group without a leader.
 */
function transferContinues({ transferTo, timeoutNowSent }: Leadership, { voters, outgoing }: ConfState): boolean {
  const isTarget = ({ id }: Member): boolean => id === transferTo;
  return voters.some(isTarget) || (timeoutNowSent && outgoing.some(isTarget));
}

/**
 * True if the change needs a no-op to settle: the voters change directly, or a joint configuration ends. An added voter
 * counts too. When {A, B} becomes {A, B, C}, the group should survive the loss of A, but B still needs A's vote if a
 * restart takes it back to {A, B}.
 */
function quorumChanges(before: ConfState, after: ConfState): boolean {
  if (after.outgoing.length > 0) return false;
  const stay = new Set(after.voters.map(({ id }) => id));
  return (
    before.outgoing.length > 0 || before.voters.length !== stay.size || before.voters.some(({ id }) => !stay.has(id))
  );
}

/**
 * Steps down once the leader has applied a change that leaves it without a vote (section 4.2.2). It keeps leading until
 * that change is committed, because the remaining voters may be unable to elect a leader on their own before then. In
 * addition to the dissertation's rule, it sends TimeoutNow to a voter that holds the whole log, which saves the group
 * an election timeout.
 */
function stepDownRemoved(core: CoreState, lead: Leadership): void {
  let successor = NO_REPLICA;
  for (const { id } of core.conf.voters) {
    if (id !== core.id && lead.member(id)?.match === core.log.last) successor = id;
  }
  if (successor !== NO_REPLICA)
    core.outbox.send({ type: MessageType.TimeoutNow, from: core.id, to: successor, term: core.term });
  core.becomeFollower(core.term, NO_REPLICA);
}

/**
 * Appends the entry that leaves a joint configuration or settles a change, if one is due. Leaving is a change like any
 * other, so it waits until the joint configuration is committed and applied (section 4.3). Any leader does this, so a
 * change is finished even if the leader that began it has crashed.
 */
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
