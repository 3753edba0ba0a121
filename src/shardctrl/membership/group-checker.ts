/**
 * Periodically compares the Raft configuration of groups with the shard map. It cleans up after steps that arrived
 * late and returns leadership to preferred leaders, making at most one correction per round.
 */

import type { GroupId, ReplicaId } from '../../raft/index.ts';
import type { LeaderScope } from '../leader-scope.ts';
import { type Membership, nextMemberStep } from '../model/member-change.ts';
import {
  CONTROLLER_GROUP,
  groupName,
  groupOf,
  hasMajority,
  nodesOf,
  type ShardMap,
  type ShardMember,
} from '../model/shard-map.ts';
import { currentChange, type MemberDriverOptions, nodeList, proposeChange, sendStep } from './member-context.ts';
import { isQuiescent, type RepairView } from './member-repair.ts';
import { MembershipPoller } from './membership-poller.ts';
import { nextLeaderChange } from './spreading.ts';

const MAX_TRANSFER_BACKOFF_MS = 30 * 60_000;
/** The transfer backoff is reset if the preferred leader still leads after this long. */
const STABLE_LEADER_MS = 5 * 60_000;

interface Transfer {
  readonly to: ReplicaId;
  readonly atMs: number;
  readonly backoffMs: number;
}

export class GroupChecker {
  readonly #scope: LeaderScope;
  readonly #options: MemberDriverOptions;
  readonly #poller: MembershipPoller;
  readonly #lastTransfers = new Map<GroupId, Transfer>();
  #nextRoundMs = Number.NEGATIVE_INFINITY;

  constructor(scope: LeaderScope, options: MemberDriverOptions) {
    this.#scope = scope;
    this.#options = options;
    this.#poller = new MembershipPoller(options.steady);
  }

  async checkIfDue(view: RepairView): Promise<void> {
    const scope = this.#scope;
    const nowMs = scope.clock.monotonicMs();
    if (nowMs < this.#nextRoundMs) return;
    this.#nextRoundMs = nowMs + scope.settings.groupCheckIntervalMs;
    const leaderChange = isQuiescent(view) ? nextLeaderChange(view.map, view.healthy) : null;
    if (leaderChange !== null) await scope.propose({ kind: 'prefer_leader', ...leaderChange, pinned: false });
    for (const [group, entry] of this.#poller.startRound(scope.controller.state().map() ?? view.map)) {
      // Polling a group without a quorum would delay all other repairs by a timeout.
      const skip = view.busy.has(group) || !hasMajority(nodesOf(entry), view.healthy);
      const membership = skip ? null : await scope.tryCall((timeoutMs) => scope.shards.membership(group, timeoutMs));
      this.#poller.record(group, entry, membership);
      if (membership === null) continue;
      if (await this.#removeStrayLearner(group, membership)) return;
      if (await this.#dropRemovedMembers(view.map, group, membership)) return;
      if (await this.#transferLeadership(group, entry.members[0]!, membership)) return;
    }
  }

  /** Removes a learner that a late step added after its change had ended. */
  async #removeStrayLearner(group: GroupId, membership: Membership): Promise<boolean> {
    if (membership.conf.learners.length === 0) return false;
    const target = membership.conf.voters.map(({ node, id }): ShardMember => ({ node, replica: id }));
    const step = nextMemberStep({ target }, membership, new Set());
    if (step.kind !== 'change' || !(await this.#options.confirm())) return false;
    if (currentChange(this.#scope, group) !== undefined) return false;
    if (!(await sendStep(this.#scope, group, membership, step))) return false;
    this.#scope.event('info', `removing a stray learner from ${groupName(group)}`, { group });
    return true;
  }

  /** Drops from the map the members that a late step removed from the group, so that they get replaced. */
  async #dropRemovedMembers(map: ShardMap, group: GroupId, { conf }: Membership): Promise<boolean> {
    const members = groupOf(map, group)?.members ?? [];
    const removed = members.filter(({ replica }) => !conf.voters.some(({ id }) => id === replica));
    if (removed.length === 0 || conf.outgoing.length > 0) return false;
    const cause = `${nodeList(removed)} had already left the group`;
    await proposeChange(this.#scope, map, { group, add: [], remove: removed.map(({ node }) => node), cause });
    return true;
  }

  /**
   * Backs off exponentially even after a successful transfer: a node may look healthy while it is idle, and give up its
   * leadership again under load.
   */
  async #transferLeadership(shard: GroupId, to: ShardMember, membership: Membership): Promise<boolean> {
    const { settings, clock } = this.#scope;
    if (shard === CONTROLLER_GROUP || !this.#options.steady(to.node) || this.#options.isStopping(to.node)) return false;
    if (!membership.conf.voters.some((voter) => voter.id === to.replica)) return false;
    const last = this.#lastTransfers.get(shard);
    const previous = last?.to === to.replica ? last : { atMs: Number.NEGATIVE_INFINITY, backoffMs: 0 };
    const elapsedMs = clock.monotonicMs() - previous.atMs;
    if (membership.leader === to.replica) {
      if (elapsedMs >= STABLE_LEADER_MS) this.#lastTransfers.delete(shard);
      return false;
    }
    if (membership.hasDependentFollower) return false;
    if (elapsedMs < previous.backoffMs || !(await this.#options.confirm())) return false;
    if (!(await sendStep(this.#scope, shard, membership, { kind: 'transfer', to: to.node }))) return false;
    const backoffMs = Math.min(Math.max(settings.transferBackoffMs, 2 * previous.backoffMs), MAX_TRANSFER_BACKOFF_MS);
    this.#lastTransfers.set(shard, { to: to.replica, atMs: clock.monotonicMs(), backoffMs });
    // Others probably need a transfer too, as after the restart of a node.
    this.#nextRoundMs = clock.monotonicMs();
    return true;
  }
}
