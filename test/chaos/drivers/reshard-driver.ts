/**
 * The `reshard` nemesis. Runs split, merge and copy plans one at a time, alongside other faults. Plans have a deadline
 * only in the recovery phase.
 */

import type { SimRandom } from '../../../src/kv/chaos/support/random.js';
import { sleep } from '../../../src/kv/chaos/support/sleep.js';
import { OutcomeUnknown, type PlanView, type QuorateClient, QuorateError } from '../../../src/kv/client/index.js';
import { connect } from '../connect.js';
import type { FaultSpan, Journal } from '../journal.js';
import type { ClusterMonitor } from '../monitor/cluster-monitor.js';

const MAX_SHARDS = 5;
const MAX_MOVED_SLOTS = 500;
const SLOT_COUNT = 16_384;
const INTERVAL_MS = { min: 500, max: 2_000 } as const;
const POLL_MS = 250;
const CALL_MS = 5_000;

export interface ReshardDriverOptions {
  readonly endpoints: readonly string[];
  readonly monitor: ClusterMonitor;
  readonly journal: Journal;
  readonly random: SimRandom;
  readonly signal: AbortSignal;
  /** The slot of the busy key. Half of the moves of a slot range include it. */
  readonly busySlot: number;
  /** Restore the original shard count at the end. */
  readonly restore: boolean;
  /**
   * Whether a node is permanently lost. Retiring a shard then waits a minute for that node's cleanup, so only the slot
   * moves have to finish in time.
   */
  readonly nodeLost: () => boolean;
}

const isOver = ({ state }: PlanView): boolean => state !== 'running' && state !== 'planned' && state !== 'paused';

const hasMoved = ({ moves }: PlanView): boolean => moves.every(({ phase }) => phase === 'done');

/** Names the plan's row in the report. */
function nemesisOf({ moves, retired_shards: retired = [] }: PlanView): string {
  if (moves.some(({ method }) => method === 'split')) return 'reshard:split';
  return retired.length > 0 ? 'reshard:merge' : 'reshard:copy';
}

export class ReshardDriver {
  readonly #options: ReshardDriverOptions;
  readonly #client: QuorateClient;
  readonly #initialShards: number;
  #pending: { readonly id: string; readonly span: FaultSpan } | null = null;

  constructor(options: ReshardDriverOptions) {
    this.#options = options;
    this.#client = connect({ endpoints: options.endpoints, timeoutMs: CALL_MS });
    this.#initialShards = options.monitor.shards.length;
  }

  /** Runs until aborted. A plan may still be running on return. */
  async run(): Promise<void> {
    const { random, signal } = this.#options;
    for (let round = 1; !signal.aborted; round++) {
      await sleep(random.between(INTERVAL_MS.min, INTERVAL_MS.max), signal);
      if (signal.aborted) return;
      await this.#begin(random.fork(`reshard-${round}`));
      await this.#poll(signal, Number.POSITIVE_INFINITY);
    }
  }

  /** Waits for the running plan and restores the shard count if requested. */
  async finish(limitMs: number): Promise<void> {
    const { monitor, restore } = this.#options;
    await this.#adopt();
    await this.#poll(new AbortController().signal, limitMs);
    if (this.#pending === null && restore && monitor.shards.length !== this.#initialShards) {
      await this.#start(`back to ${this.#initialShards} shards`, () =>
        this.#client.admin.reshard({ shards: this.#initialShards }),
      );
      await this.#poll(new AbortController().signal, limitMs);
    }
    await this.#checkPendingPlan(limitMs);
    this.#client.close();
  }

  async #checkPendingPlan(limitMs: number): Promise<void> {
    if (this.#pending === null) return;
    const { journal, nodeLost } = this.#options;
    const { id } = this.#pending;
    const plan = await this.#client.admin.planStatus(id).catch(() => null);
    if (plan !== null && nodeLost() && hasMoved(plan)) {
      journal.note(`plan ${id} has moved all its slots, and still waits for a lost node`);
      return;
    }
    const phases =
      plan?.moves.map(({ from, to, phase }) => `${from}→${to} ${phase}`).join(', ') ?? 'status unavailable';
    journal.stall(`plan ${id} did not finish within ${limitMs / 1000} s after faults stopped (${phases})`);
  }

  #begin(random: SimRandom): Promise<void> {
    const now = this.#options.monitor.shards.map(({ id }) => id);
    if (now.length >= 2 && random.chance(0.3)) {
      const to = random.pick(now);
      const first = random.chance(0.5) ? this.#options.busySlot : random.int(0, SLOT_COUNT - MAX_MOVED_SLOTS);
      const slots = `${first}-${Math.min(SLOT_COUNT - 1, first + random.int(1, MAX_MOVED_SLOTS - 1))}`;
      return this.#start(`move slots ${slots} to ${to}`, () => this.#client.admin.move({ slots, to }));
    }
    const others = Array.from({ length: MAX_SHARDS }, (_, i) => i + 1).filter((count) => count !== now.length);
    const shards = random.pick(others);
    const what = `${shards > now.length ? 'grow' : 'shrink'} from ${now.length} to ${shards} shards`;
    const method = random.chance(0.2) ? 'copy' : undefined;
    return this.#start(what, () => this.#client.admin.reshard({ shards, method }));
  }

  async #start(what: string, call: () => Promise<PlanView>): Promise<void> {
    const { journal } = this.#options;
    try {
      const plan = await call();
      const span = journal.begin(nemesisOf(plan), what, 'reshards');
      if (isOver(plan)) this.#end(span, plan);
      else this.#pending = { id: plan.id, span };
    } catch (error) {
      if (!(error instanceof QuorateError)) throw error;
      // The plan may have started anyway.
      if (error instanceof OutcomeUnknown) await this.#adopt();
      else journal.noteSilently(`reshard rejected: ${what}: ${error.code}: ${error.detail}`);
    }
  }

  /** Starts tracking a running plan whose creation was not acknowledged. */
  async #adopt(): Promise<void> {
    if (this.#pending !== null) return;
    const latest = await this.#client.admin.planStatus().catch(() => null);
    if (latest === null || isOver(latest)) return;
    this.#pending = {
      id: latest.id,
      span: this.#options.journal.begin(nemesisOf(latest), `plan ${latest.id}`, 'reshards'),
    };
  }

  async #poll(signal: AbortSignal, limitMs: number): Promise<void> {
    const endMs = this.#options.journal.now() + limitMs;
    while (this.#pending !== null && !signal.aborted && this.#options.journal.now() < endMs) {
      const { id, span } = this.#pending;
      const plan = await this.#client.admin.planStatus(id).catch(() => null);
      if (limitMs !== Number.POSITIVE_INFINITY && plan !== null && this.#options.nodeLost() && hasMoved(plan)) return;
      if (plan !== null && isOver(plan)) {
        this.#end(span, plan);
        this.#pending = null;
      } else await sleep(POLL_MS, signal);
    }
  }

  #end(span: FaultSpan, plan: PlanView): void {
    this.#options.journal.end(span, plan.reason === undefined ? plan.state : `${plan.state}: ${plan.reason}`);
  }
}
