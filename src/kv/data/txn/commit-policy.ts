/**
 * Chooses the order in which a shared commit takes its locks, and how long it waits for a shard. These choices affect
 * latency and how long keys stay locked. The commit is safe whatever they are.
 */
import { type GroupId, readBarrier } from '../../../raft/index.ts';
import { withTimeout } from '../../cluster/rpc/waiting.ts';
import { DEFERRED } from '../../storage/store/index.ts';
import type { CommitPlan } from './commit-plan.ts';
import { LEADERSHIP_LOST } from './participant.ts';
import type { SharedCommit } from './shared-commit.ts';
import type { CommitServices } from './transaction.ts';

const LEADER_CHECK_MS = 2_000;

/** Unless this throws, every member has its result afterwards. */
export async function runByPlan(services: CommitServices, commit: SharedCommit, plan: CommitPlan): Promise<void> {
  const { clock, slowShards } = services;
  const { home } = plan;
  // A leader takes an election timeout to notice that it has lost its majority. A decision that it proposed meanwhile
  // would have an unknown outcome, and keep keys of healthy shards locked until the home is available again. So the
  // home confirms its majority before the decision, unless it has just committed. To save time, the locks are taken
  // during that check, unless a recent check was slow.
  const checkedMs = clock.monotonicMs();
  const isLeader = slowShards.hasJustCommitted(home) ? null : readBarrier(commit.home, clock, LEADER_CHECK_MS);
  void isLeader?.then((isConfirmed) => isConfirmed && slowShards.recordCommit(home, checkedMs));
  try {
    if (!isLeader || !slowShards.has(home) || (await isLeader)) await lockAll(services, commit, plan);
    if (isLeader && !(await withTimeout(clock, isLeader, slowShards.timeoutMs, false))) {
      slowShards.add(home);
      commit.dismissAll(LEADERSHIP_LOST);
    }
    const startedMs = clock.monotonicMs();
    // Other homes may be waiting for a busy key, so its release is sent at once.
    if (await commit.decide(plan.contended.length === 0)) slowShards.recordCommit(home, startedMs);
  } finally {
    commit.unpin();
  }
}

/**
 * First waits for the locks on the plan's contended shards, in ascending order and before taking any other lock. All
 * commits use that order, so they cannot deadlock. Then locks the remaining shards in parallel, without waiting.
 */
async function lockAll(services: CommitServices, commit: SharedCommit, plan: CommitPlan): Promise<void> {
  const { clock, outages, remote, slowShards } = services;
  const { home, contended, awaited } = plan;
  const unreachable = (shard: GroupId) => ({ kind: 'blocked', cause: 'unreachable', shard }) as const;
  commit.dismissRejected();
  // If a shard may be down, probe it before taking any lock. Otherwise keys on healthy shards would stay locked until
  // the call to that shard times out.
  for (const shard of awaited.filter(
    (each) => outages.isSuspect(each) || (contended.length > 0 && slowShards.has(each)),
  )) {
    commit.blame(unreachable(shard));
    if ((await remote.findUnreachable([shard])) !== null) return commit.giveUpOn(shard, unreachable(shard));
  }
  for (const shard of contended.includes(home) ? contended : [...contended, home]) {
    if (contended.includes(shard)) commit.blame({ kind: 'blocked', cause: 'locked', shard });
    await commit.lock(shard, contended.includes(shard));
    commit.dismissDeclined();
  }
  // A member that runs out of time names a shard that it was waiting for, unless a busy key is the likelier cause.
  const blamePending = (): void => {
    if (contended.length === 0) for (const shard of commit.pending) commit.blame(unreachable(shard));
  };
  const rest = commit.others.filter((shard) => !contended.includes(shard));
  const calls = new Map(rest.map((shard) => [shard, commit.lock(shard, false).then(blamePending)]));
  const called = [...commit.pending];
  if (called.length === 0) return;
  blamePending();
  await withTimeout(clock, Promise.all(calls.values()), slowShards.timeoutMs, null);
  // The shards that are still pending are slow. A slow shard must delay neither the members that do not need it, nor
  // other commits that wait for this commit's busy keys. So this commit goes on without the members that need the shard.
  // Their next plan lists the shard as awaited, which puts them into a commit of their own.
  for (const shard of called) slowShards[commit.pending.has(shard) ? 'add' : 'delete'](shard);
  const delaysOthers = (shard: GroupId): boolean => contended.length > 0 || commit.hasMemberWithout(shard);
  for (const shard of [...commit.pending].filter((each) => !awaited.includes(each) && delaysOthers(each)))
    commit.giveUpOn(shard, DEFERRED);
  commit.dismissDeclined();
  await Promise.all([...commit.pending].map((shard) => calls.get(shard)));
}
