/**
 * Drives one membership change: polls the group's configuration and sends the next step until the target is reached.
 * A group without a leader is waited for indefinitely. The change is aborted only if a learner cannot join or the
 * target members have no quorum.
 */

import type { GroupId, NodeId, ReplicaId } from '../../raft/index.ts';
import { FOREVER, type LeaderScope, type StallListener } from '../leader-scope.ts';
import {
  addedMembers,
  type MemberChange,
  type MemberStep,
  type Membership,
  nextMemberStep,
} from '../model/member-change.ts';
import { CONTROLLER_GROUP, isReplacing, type ShardMember } from '../model/shard-map.ts';
import { LearnerMonitor } from './learner-monitor.ts';
import { currentChange, type MemberDriverOptions, nodeList, sendStep } from './member-context.ts';

/** Leadership transfers attempted to one node before trying another. */
const MAX_TRANSFERS = 3;
/** The delay after a configuration change. It doubles with each poll, up to `memberPollMs`. */
const FIRST_POLL_MS = 10;

export interface ChangeFailure {
  readonly reason: string;
  /** Healthy nodes whose learner failed. They have the fewest replicas, so they would otherwise be chosen again. */
  readonly avoidNodes: readonly NodeId[];
  /** True if a member is unresponsive on a healthy node, so that other changes of the group would fail too. */
  readonly avoidGroup?: boolean;
  /** True if `avoidNodes` ran out of disk space. */
  readonly outOfSpace?: boolean;
}

export class ChangeRun implements StallListener {
  readonly group: GroupId;
  /** Nodes whose learner is not gaining on the leader. */
  laggingNodes: readonly NodeId[] = [];
  readonly #scope: LeaderScope;
  readonly #options: MemberDriverOptions;
  readonly #onAbort: (failure: ChangeFailure) => void;
  readonly #monitors = new Map<ReplicaId, LearnerMonitor>();
  readonly #transfers = new Map<NodeId, number>();
  /** Set while a learner does not work, or the target members have no majority. That aborts the change if it lasts. */
  #failing: { readonly sinceMs: number; readonly reason: string } | null = null;
  #hasFailedLearner = false;
  /** Set while the group's leader does not respond. */
  #stall: string | null = null;
  #pollMs = FIRST_POLL_MS;

  constructor(
    scope: LeaderScope,
    options: MemberDriverOptions,
    group: GroupId,
    onAbort: (failure: ChangeFailure) => void,
  ) {
    this.#scope = scope;
    this.#options = options;
    this.group = group;
    this.#onAbort = onAbort;
  }

  /** False while the change is stalled or lagging. It may then never end, so it must not block others. */
  isActive(): boolean {
    return this.#stall === null && this.laggingNodes.length === 0;
  }

  /** Why the change makes no progress, or null. */
  get obstacle(): string | null {
    const lagging = this.laggingNodes.length === 0 ? null : `${this.laggingNodes.join(', ')} cannot catch up`;
    // Every learner is without a replica until it has heard of the change.
    const { sinceMs = Number.POSITIVE_INFINITY, reason = null } = this.#failing ?? {};
    const hasLasted = this.#scope.clock.monotonicMs() - sinceMs >= this.#scope.settings.callTimeoutMs;
    return this.#stall ?? lagging ?? (hasLasted ? reason : null);
  }

  setStall(reason: string | null): void {
    this.#stall = reason;
  }

  async run(): Promise<void> {
    while (await this.#advance()) {
      const delayMs = Math.min(this.#pollMs, this.#scope.settings.memberPollMs);
      this.#pollMs = 2 * delayMs;
      await this.#scope.sleep(delayMs);
    }
  }

  /** Polls once and takes at most one step. Returns false when the change has ended. */
  async #advance(): Promise<boolean> {
    const [scope, group] = [this.#scope, this.group];
    const limit = { ...FOREVER, cancelled: () => currentChange(scope, group) === undefined };
    const membership = await scope.retry(this, (timeoutMs) => scope.shards.membership(group, timeoutMs), limit);
    const change = currentChange(scope, group);
    if (membership === null || change === undefined) return false;
    this.#trackLearners(change, membership);
    const step = nextMemberStep(change, membership, this.#unfitLeaders(change));
    if (step.kind === 'done' || step.kind === 'taken') {
      // An abort may reach the log before this proposal. The controller must then still learn that the group has changed.
      const taken = step.kind === 'taken' || change.givenUp === null;
      await scope.propose({ kind: 'members_changed', change: change.id, taken });
      scope.event('info', `membership change ${taken ? 'completed' : 'rolled back'}`, { group, cause: change.cause });
      return false;
    }
    // A joint configuration cannot be aborted.
    if (step.kind === 'wait') return true;
    const failure = await this.#findFailure(change, membership);
    // A learner that has caught up and then failed still looks up to date to the leader of an idle group. As a voter, it
    // would raise the majority, or replace a working member.
    const promotes = step.kind === 'change' && step.change.steps.some(({ op }) => op === 'add_voter');
    if (failure !== null) await this.#abort(change, failure);
    else if (!promotes || !this.#hasFailedLearner) await this.#takeStep(change, membership, step);
    return true;
  }

  async #takeStep(change: MemberChange, membership: Membership, step: MemberStep): Promise<void> {
    // A deposed leader must not advance a change that its successor has aborted.
    if (!(await this.#options.confirm()) || currentChange(this.#scope, change.group)?.id !== change.id) return;
    const hasBegun = await sendStep(this.#scope, change.group, membership, step);
    if (step.kind === 'transfer') {
      this.#transfers.set(step.to, (this.#transfers.get(step.to) ?? 0) + 1);
      // The next poll counts as another attempt if the transfer has not completed by then.
      this.#pollMs = this.#scope.settings.memberPollMs;
    } else if (hasBegun) this.#pollMs = FIRST_POLL_MS;
  }

  /** Nodes that are unhealthy or have repeatedly failed to take over the leadership. */
  #unfitLeaders({ before, target }: MemberChange): ReadonlySet<NodeId> {
    const isUnfit = (node: NodeId) => !this.#options.healthy(node) || (this.#transfers.get(node) ?? 0) >= MAX_TRANSFERS;
    return new Set([...before, ...target].map(({ node }) => node).filter(isUnfit));
  }

  #trackLearners(change: MemberChange, { learners, term }: Membership): void {
    const { clock, settings } = this.#scope;
    const lagging: NodeId[] = [];
    for (const { node, replica } of change.givenUp === null ? addedMembers(change) : []) {
      const progress = learners.find(({ id }) => id === replica);
      if (progress === undefined) continue;
      const monitor = this.#monitors.getOrInsertComputed(replica, () => new LearnerMonitor());
      monitor.record(progress, term, clock.monotonicMs());
      if (monitor.isLagging(settings.learnerTimeoutMs)) lagging.push(node);
    }
    this.laggingNodes = lagging;
  }

  /** Returns why the change should be aborted, or null to continue. */
  async #findFailure(change: MemberChange, { silent }: Membership): Promise<ChangeFailure | null> {
    const { clock, settings, controller, shards } = this.#scope;
    const { healthy } = this.#options;
    if (change.givenUp !== null) return null;
    const learners = addedMembers(change);
    const draining = learners.filter(({ node }) => controller.state().map()?.draining.includes(node) === true);
    if (draining.length > 0) return { reason: `${nodeList(draining)} is being drained`, avoidNodes: [] };
    const lost = learners.filter(({ node }) => isReplacing(controller.state().map()!, node));
    if (lost.length > 0) return { reason: `${nodeList(lost)} is being replaced`, avoidNodes: [] };
    // The size of a replica is an estimate, and clients keep writing. A learner gives its space back as soon as its node
    // reaches the write limit, which would otherwise stop the writes of the node's other shards.
    const unfit = learners.filter(
      (one) =>
        (change.group !== CONTROLLER_GROUP && this.#options.isNearlyFull(one.node)) ||
        this.#options
          .unfitReplicas(one.node)
          .some(({ group, replica }) => group === change.group && replica === one.replica),
    );
    if (unfit.length > 0) {
      const avoidNodes = unfit.map(({ node }) => node);
      return { reason: `${nodeList(unfit)} ran out of disk space`, avoidNodes, outOfSpace: true };
    }
    const working = await Promise.all(
      learners.map((one) => healthy(one.node) && shards.isReplicaHealthy(change.group, one, settings.callTimeoutMs)),
    );
    this.#scope.throwIfEnded();
    const failed = learners.filter((_, i) => !working[i]);
    this.#hasFailedLearner = failed.length > 0;
    // A node with a corrupt replica still sends heartbeats, so only the group's leader notices.
    const unreachable = change.target.filter(({ node, replica }) => !healthy(node) || silent.includes(replica));
    if (failed.length === 0 && 2 * unreachable.length < change.target.length) {
      this.#failing = null;
      return this.#findStuckLearners(learners);
    }
    const duration = `${settings.learnerTimeoutMs / 1000} s`;
    const sinceMs = this.#failing?.sinceMs ?? clock.monotonicMs();
    const absent = nodeList(failed.length === 0 ? unreachable : failed);
    this.#failing = {
      sinceMs,
      reason: `no working replica on ${absent}; the change is aborted after ${duration} of that`,
    };
    if (clock.monotonicMs() - sinceMs < settings.learnerTimeoutMs) return null;
    if (failed.length === 0) {
      const reason = `the target members had no majority for ${duration}: ${nodeList(unreachable)} did not respond`;
      return { reason, avoidNodes: [], avoidGroup: unreachable.some(({ node }) => healthy(node)) };
    }
    // Unhealthy nodes need no backoff: placement skips them until they return.
    const avoidNodes = failed.map(({ node }) => node).filter(healthy);
    return { reason: `${nodeList(failed)} had no working replica for ${duration}`, avoidNodes };
  }

  #findStuckLearners(learners: readonly ShardMember[]): ChangeFailure | null {
    const { catchUpTimeoutMs } = this.#scope.settings;
    const stuck = learners.filter(({ replica }) => this.#monitors.get(replica)?.isStuck(catchUpTimeoutMs) === true);
    if (stuck.length === 0) return null;
    const reason = `${nodeList(stuck)} made no catch-up progress for ${catchUpTimeoutMs / 1000} s`;
    return { reason, avoidNodes: stuck.map(({ node }) => node) };
  }

  async #abort({ id, group, cause }: MemberChange, failure: ChangeFailure): Promise<void> {
    const { reason, avoidNodes } = failure;
    this.#scope.event('warn', 'membership change aborted', { group, cause, reason, avoided_nodes: avoidNodes });
    this.#onAbort(failure);
    await this.#scope.propose({ kind: 'give_up_members', change: id, reason });
    this.#failing = null;
    this.#hasFailedLearner = false;
    this.#monitors.clear();
  }
}
