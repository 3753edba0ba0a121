/**
 * The leader's side of a membership change: reports the group's configuration and executes one step. The Raft core
 * rejects concurrent changes, promotion of a lagging learner, and steps based on an outdated configuration.
 */

import {
  type Clock,
  type ConfChange,
  type Index,
  index,
  type NodeId,
  type Replica,
  type ReplicaHost,
  type ReplicaId,
  readBarrier,
  term,
} from '../../../raft/index.ts';
import type { LearnerProgress, MemberStep, MemberStepResponse, Membership } from '../../../shardctrl/index.ts';
import type { LeaderResponse } from '../map/leader-call.ts';
import type { Rpc } from '../rpc/rpc.ts';
import { membersMethods } from './members-methods.ts';

const BARRIER_MS = 1_000;
const MAX_TRANSFER_LAG_ENTRIES = 1_000;

export interface MembersServiceOptions {
  readonly host: Pick<ReplicaHost, 'get'>;
  readonly clock: Clock;
  readonly rpc: Rpc;
}

export function serveMembers({ host, clock, rpc }: MembersServiceOptions): void {
  rpc.serve(membersMethods.membership, ({ group }) => readMembership(host.get(group), clock));
  rpc.serve(membersMethods.step, ({ group, seenAt, step }) => takeStep(host.get(group), index(seenAt), step));
}

/** Uses a read barrier, so that a deposed leader's outdated configuration cannot complete a change. */
async function readMembership(replica: Replica | undefined, clock: Clock): Promise<LeaderResponse<Membership>> {
  const confirmed = replica?.isReadyLeader === true && (await readBarrier(replica, clock, BARRIER_MS));
  if (!confirmed || !replica.isReadyLeader) return { ok: false, leader: replica?.leaderNode ?? null };
  const { conf, confIndex, confSettled: settled, id: leader } = replica;
  const learners = learnerProgress(replica);
  const silent = inactiveVoters(replica);
  const behind = laggingVoters(replica);
  const value = { conf, confIndex, settled, leader, term: term(replica.term), learners, silent };
  const { hasDependentFollower } = replica;
  const optional = { ...(behind.length > 0 && { behind }), ...(hasDependentFollower && { hasDependentFollower }) };
  return { ok: true, value: { ...value, ...optional } };
}

function takeStep(replica: Replica | undefined, seenAt: Index, step: MemberStep): LeaderResponse<MemberStepResponse> {
  if (replica?.isReadyLeader !== true) return { ok: false, leader: replica?.leaderNode ?? null };
  if (step.kind === 'transfer') {
    if (replica.confIndex !== seenAt) return rejected('the membership has changed');
    if (!isCaughtUp(replica, step.to)) return rejected(`${step.to} has not caught up or is unreachable`);
    const result = replica.transferLeader(step.to);
    return result.ok ? STARTED : rejected(`cannot transfer leadership to ${step.to}: ${result.reason}`);
  }
  if (step.kind !== 'change') return rejected(`unsupported step "${step.kind}"`);
  if (!keepsQuorum(replica, step.change)) return rejected('a majority of the remaining voters is unreachable');
  const result = replica.proposeConfChange(step.change, seenAt);
  return result.ok ? STARTED : rejected(`${result.reason}: ${result.detail}`);
}

function learnerProgress(replica: Replica): LearnerProgress[] {
  const { progress, commit } = replica.status();
  return progress
    .filter(({ learner }) => learner)
    .map(({ id, match }) => ({
      id,
      match,
      behind: Math.max(0, commit - match),
      frames: replica.snapshotProgress(id)?.frames ?? 0,
    }));
}

const inactiveVoters = (replica: Replica): ReplicaId[] =>
  replica.status().progress.flatMap(({ id, learner, recentActive }) => (learner || recentActive ? [] : [id]));

/** Voters that respond, but would hold up commits if the majority needed them. */
function laggingVoters(replica: Replica): ReplicaId[] {
  const { conf, commit, progress } = replica.status();
  const incomplete = progress.filter(({ match, recentActive }) => recentActive && match < commit).map(({ id }) => id);
  return conf.voters.flatMap(({ id, node }) => (incomplete.includes(id) && !isCaughtUp(replica, node) ? id : []));
}

/** Writes are blocked during a leadership transfer, so the transferee must be able to take over quickly. */
function isCaughtUp(replica: Replica, node: NodeId): boolean {
  const { conf, commit, progress } = replica.status();
  const id = conf.voters.find((voter) => voter.node === node)?.id;
  const member = progress.find((peer) => peer.id === id);
  return (
    member?.recentActive === true && member.state === 'replicate' && member.match + MAX_TRANSFER_LAG_ENTRIES >= commit
  );
}

/** True if a majority of the new voters is reachable. Otherwise the change could not even be reverted. */
function keepsQuorum(replica: Replica, { steps }: ConfChange): boolean {
  const { id: self, conf, progress } = replica.status();
  const voters = new Set(conf.voters.map((voter) => voter.id));
  for (const step of steps) {
    if (step.op === 'remove') voters.delete(step.id);
    else if (step.op === 'add_voter') voters.add(step.member.id);
  }
  const reachable = [...voters].filter(
    (id) => id === self || progress.some((peer) => peer.id === id && peer.recentActive),
  );
  return reachable.length * 2 > voters.size;
}

const STARTED: LeaderResponse<MemberStepResponse> = { ok: true, value: { kind: 'begun' } };
const rejected = (detail: string): LeaderResponse<MemberStepResponse> => ({
  ok: true,
  value: { kind: 'rejected', detail },
});
