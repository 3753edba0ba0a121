/**
 * The `members` nemesis. Repeatedly joins a node on the vacant host, waits until it has replicas, then drains and
 * deletes another. In between it transfers leaders and changes shard members.
 *
 * There is no deadline under faults; pending operations must finish in the recovery phase.
 */

import type { SeededRandom } from '../../../seeded-random.ts';
import type { ClusterView } from '../../client/index.ts';
import type { ClusterMonitor } from '../monitor/cluster-monitor.ts';
import type { FaultSpan, Journal } from '../monitor/journal.ts';
import { sleep } from '../support/sleep.ts';
import type { Testbed } from '../testbed/testbed.ts';
import { type AdminContext, callRandomNode, describeFailure } from './admin-context.ts';
import type { BackgroundDriver } from './fault-driver.ts';
import { transferLeader } from './leader-transfer.ts';
import { ManualChanges } from './manual-changes.ts';
import type { MembershipProblems } from './membership-check.ts';
import { NO_VIEW, pollMembership } from './membership-poll.ts';
import { isMember, nextStep, type ReplacementState, type Step } from './node-replacement.ts';

const POLL_MS = 250;
/** Delay between steps. */
const PAUSE_MS = { min: 500, max: 2_000 } as const;
/** Delay after a join, in which shards can change their members. */
const AFTER_JOIN_MS = { min: 2_000, max: 6_000 } as const;
/** How long a removed node keeps running, to check that it no longer serves. */
const MAX_LINGER_MS = 2_000;
const MANUAL_INTERVAL_MS = { min: 1_500, max: 5_000 } as const;
const TRANSFER_PROBABILITY = 0.55;
/** Chance per poll of adding the joining node through the admin API instead of waiting for discovery. */
const ADD_BY_API_PROBABILITY = 0.15;

export interface MembershipDriverOptions {
  readonly testbed: Testbed;
  readonly monitor: ClusterMonitor;
  readonly journal: Journal;
  readonly random: SeededRandom;
  readonly signal: AbortSignal;
  readonly replicas: number;
  readonly reportViolation: AdminContext['reportViolation'];
}

interface PendingJoin {
  readonly id: string;
  readonly peer: string;
  readonly span: FaultSpan;
}

interface PendingDrain {
  readonly id: string;
  readonly span: FaultSpan;
  /** The drain request was acknowledged. */
  acknowledged: boolean;
}

/** The operations, as the journal names them, that a complete run has finished. */
export const MEMBERSHIP_KINDS = ['members:join', 'members:drain'] as const;

export class MembershipDriver implements BackgroundDriver {
  isHeld = false;
  readonly #options: MembershipDriverOptions;
  readonly #ports: AdminContext;
  readonly #changes: ManualChanges;
  readonly #removed = new Set<string>();
  #pendingJoin: PendingJoin | null = null;
  #pendingDrain: PendingDrain | null = null;
  #nextManualMs: number;
  #rounds = 0;
  /** True while a step that may begin an operation is running. */
  #isStarting = false;

  constructor(options: MembershipDriverOptions) {
    const { testbed, monitor, journal, random, reportViolation } = options;
    this.#options = options;
    this.#ports = {
      endpoints: () => {
        const running = testbed.cluster.running.map(({ http }) => http);
        return running.length > 0 ? running : testbed.cluster.endpoints;
      },
      monitor,
      journal,
      reportViolation,
    };
    this.#changes = new ManualChanges(this.#ports);
    this.#nextManualMs = journal.now() + random.between(MANUAL_INTERVAL_MS.min, MANUAL_INTERVAL_MS.max);
  }

  get isIdle(): boolean {
    return !this.#isStarting && this.#unfinished().length === 0;
  }

  /** Runs until aborted. A join or drain may still be pending on return. */
  async run(): Promise<void> {
    const { journal, signal } = this.#options;
    while (!signal.aborted) {
      const random = this.#nextRandom();
      const mayStart = !this.isHeld;
      this.#isStarting = mayStart;
      const waitMs = await this.#advance(random, mayStart);
      if (mayStart && !signal.aborted && journal.now() >= this.#nextManualMs) await this.#manualOperation(random);
      this.#isStarting = false;
      await sleep(waitMs, signal);
    }
  }

  /** Completes pending operations and records a stall for each that exceeds the limit. */
  async finish(limitMs: number): Promise<void> {
    const { journal } = this.#options;
    const endMs = journal.now() + limitMs;
    while (journal.now() < endMs && this.#unfinished().length > 0) {
      if (journal.ended.aborted) return;
      await this.#advance(this.#nextRandom(), false);
      await sleep(POLL_MS);
    }
    for (const what of this.#unfinished()) journal.stall(`${what} within ${limitMs / 1000} s after faults stopped`);
  }

  #unfinished(): string[] {
    const { view } = this.#options.monitor;
    const draining = this.#pendingDrain?.id;
    return [
      ...(this.#pendingJoin === null
        ? []
        : [`${this.#pendingJoin.id} did not become a member with its share of replicas`]),
      ...(draining === undefined ? [] : [`${draining} did not leave (${hostedBy(view, draining)})`]),
      ...this.#changes.pending.map((what) => `membership change ${what} did not finish`),
    ];
  }

  /** A stream per round keeps its choices independent of earlier rounds. */
  #nextRandom(): SeededRandom {
    return this.#options.random.fork(`members-${++this.#rounds}`);
  }

  /** Performs the next step and returns the delay in ms before the following one. */
  async #advance(random: SeededRandom, mayStart: boolean): Promise<number> {
    await this.#changes.poll(random.fork('follow'));
    const step = nextStep(this.#state(), mayStart);
    await this.#execute(step, random.fork('step'));
    if (step.kind === 'wait') return POLL_MS;
    const { min, max } = step.kind === 'joined' ? AFTER_JOIN_MS : PAUSE_MS;
    return random.between(min, max);
  }

  #state(): ReplacementState {
    const { testbed, monitor } = this.#options;
    return {
      view: monitor.view,
      nodes: testbed.ids,
      vacant: testbed.hosts.vacant !== null,
      joining: this.#pendingJoin?.id ?? null,
      leaving: this.#pendingDrain,
    };
  }

  async #execute(step: Step, random: SeededRandom): Promise<void> {
    switch (step.kind) {
      case 'wait':
        if (this.#pendingJoin !== null && random.chance(ADD_BY_API_PROBABILITY))
          await this.#addByApi(this.#pendingJoin, random);
        return;
      case 'add':
        return this.#addNode();
      case 'joined':
        return this.#finishJoin();
      case 'choose':
        return this.#choose(random.pick(step.candidates));
      case 'drain':
        return this.#drain(step.id, random);
      case 'remove':
        return this.#removeNode(step.id, random);
    }
  }

  async #addNode(): Promise<void> {
    const { testbed, journal } = this.#options;
    const { id, peer } = await testbed.addNode();
    this.#pendingJoin = { id, peer, span: journal.begin('members:join', `${id} joins`, 'members') };
  }

  async #addByApi({ id, peer }: PendingJoin, random: SeededRandom): Promise<void> {
    const { monitor, journal } = this.#options;
    if (isMember(monitor.view, id)) return;
    const call = { method: 'POST', path: '/v1/admin/nodes', body: { peer } } as const;
    const outcome = await callRandomNode<{ id: string }>(this.#ports, random, call);
    if (outcome.kind !== 'ok') journal.noteSilently(`adding ${id} through the API failed: ${outcome.reason}`);
    else if (outcome.value.id === id) journal.noteSilently(`${id} added through the API`);
    else this.#ports.reportViolation(`adding the address of ${id} returned node ${outcome.value.id}`);
  }

  #finishJoin(): void {
    if (this.#pendingJoin === null) return;
    const { monitor, journal } = this.#options;
    journal.end(this.#pendingJoin.span, `a member (${hostedBy(monitor.view, this.#pendingJoin.id)})`);
    this.#pendingJoin = null;
  }

  /** The choice is final, since a drain request that fails may still take effect. */
  #choose(id: string): void {
    const { journal } = this.#options;
    this.#pendingDrain = { id, span: journal.begin('members:drain', `${id} drained`, 'members'), acknowledged: false };
  }

  async #drain(id: string, random: SeededRandom): Promise<void> {
    const { testbed, journal } = this.#options;
    // A fault may restart the drained node, which must not make it join again.
    const call = { method: 'DELETE', path: `/v1/admin/nodes/${id}?permanent=true` } as const;
    const outcome = await callRandomNode<{ state: string }>(this.#ports, random, call);
    if (outcome.kind === 'ok') {
      if (outcome.value.state !== 'draining')
        this.#ports.reportViolation(`drain of ${id} returned state ${outcome.value.state}`);
      this.#pendingDrain!.acknowledged = true;
      return;
    }
    // Already removed: an earlier response was lost.
    if (outcome.kind === 'rejected' && outcome.code === 'not_found') this.#pendingDrain!.acknowledged = true;
    if (outcome.kind === 'rejected' && outcome.code === 'plan_impossible')
      await this.#changes.unblockDrain(random, id, testbed.ids.length - 1);
    journal.noteSilently(`drain of ${id} not started: ${describeFailure(outcome)}`);
  }

  async #removeNode(id: string, random: SeededRandom): Promise<void> {
    const { testbed, journal } = this.#options;
    await sleep(random.between(0, MAX_LINGER_MS));
    await testbed.removeNode(id);
    journal.end(this.#pendingDrain!.span, 'has left');
    this.#removed.add(id);
    this.#pendingDrain = null;
  }

  async #manualOperation(random: SeededRandom): Promise<void> {
    const { journal, replicas } = this.#options;
    if (random.chance(TRANSFER_PROBABILITY)) await transferLeader(this.#ports, random.fork('transfer'));
    else {
      const stays = (id: string): boolean => id !== this.#pendingDrain?.id;
      const eligible = (this.#options.monitor.view?.nodes ?? []).map(({ id }) => id).filter(stays);
      const bounds = { eligible, replicas, preferred: this.#pendingJoin?.id ?? null };
      await this.#changes.begin(random.fork('change'), bounds);
    }
    this.#nextManualMs = journal.now() + random.between(MANUAL_INTERVAL_MS.min, MANUAL_INTERVAL_MS.max);
  }

  /**
   * Waits for all nodes to report the expected membership, then records remaining problems. Returns false if a
   * node did not respond.
   */
  async check(limitMs: number): Promise<boolean> {
    const { journal } = this.#options;
    const endMs = journal.now() + limitMs;
    let problems = await this.#problems();
    while (problems.unrepaired.length + problems.violations.length > 0 && journal.now() < endMs) {
      await sleep(POLL_MS);
      problems = await this.#problems();
    }
    for (const violation of problems.violations) this.#ports.reportViolation(violation);
    for (const problem of problems.unrepaired) journal.stall(`${problem} after waiting ${limitMs / 1000} s`);
    return !problems.unrepaired.some((problem) => problem.startsWith(NO_VIEW));
  }

  #problems(): Promise<MembershipProblems> {
    const { testbed, replicas } = this.#options;
    const nodes = testbed.cluster.nodes.filter(({ id }) => id !== this.#pendingJoin?.id);
    return pollMembership(nodes, { replicas, removed: this.#removed });
  }
}

/** `hosts s1, s2, controller`. */
function hostedBy(view: ClusterView | null, id: string): string {
  const shards = (view?.shards ?? []).filter(({ members }) => members.some(({ node }) => node === id));
  const controller = view?.controller.members.includes(id) === true ? ['controller'] : [];
  const groups = [...shards.map((shard) => shard.id), ...controller];
  return groups.length === 0 ? 'hosts nothing' : `hosts ${groups.join(', ')}`;
}
