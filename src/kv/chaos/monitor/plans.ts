/** Starts reshard plans, one at a time, and records each in the journal until it ends. */

import type { ReshardOptions } from '../../client/index.ts';
import { OutcomeUnknown, type PlanView, type QuorateClient, QuorateError } from '../../client/index.ts';
import { sleep } from '../support/sleep.ts';
import type { FaultSpan, Journal } from './journal.ts';

const POLL_MS = 250;
const MAX_SLOTS_LENGTH = 30;
/** Time allowed for a plan to end once no fault holds it up. Generous, for slow machines. */
const END_LIMIT_MS = 60_000;

export const isOver = ({ state }: PlanView): boolean =>
  state !== 'running' && state !== 'planned' && state !== 'paused';

/** Names the plan's row in the report. */
function nemesisOf({ moves, retired_shards: retired = [] }: PlanView): string {
  if (moves.some(({ method }) => method === 'split')) return 'reshard:split';
  return retired.length > 0 ? 'reshard:merge' : 'reshard:copy';
}

export class Plans {
  readonly #admin: QuorateClient['admin'];
  readonly #journal: Journal;
  #running: { readonly id: string; readonly span: FaultSpan } | null = null;

  constructor(client: QuorateClient, journal: Journal) {
    this.#admin = client.admin;
    this.#journal = journal;
  }

  get isRunning(): boolean {
    return this.#running !== null;
  }

  get runningId(): string | undefined {
    return this.#running?.id;
  }

  /** @param options `fast` lifts the throttle, which can stretch a plan to a minute on a machine that the run saturates */
  move(slots: string, to: string, options: { readonly fast?: boolean } = {}): Promise<boolean> {
    const shown =
      slots.length > MAX_SLOTS_LENGTH ? `${slots.slice(0, slots.lastIndexOf(',', MAX_SLOTS_LENGTH))},…` : slots;
    return this.start(`move slots ${shown} to ${to}`, () => this.#admin.move({ slots, to, ...options }));
  }

  reshard(shards: number, options: Pick<ReshardOptions, 'method' | 'fast'> = {}): Promise<boolean> {
    return this.start(`reshard to ${shards} shard${shards === 1 ? '' : 's'}`, () =>
      this.#admin.reshard({ shards, ...options }),
    );
  }

  /** Returns true if a plan is now running. */
  async start(what: string, request: () => Promise<PlanView>): Promise<boolean> {
    try {
      const plan = await request();
      const span = this.#journal.begin(nemesisOf(plan), what, 'reshards');
      if (isOver(plan)) this.#end(span, plan);
      else this.#running = { id: plan.id, span };
    } catch (error) {
      if (!(error instanceof QuorateError)) throw error;
      // The plan may have started anyway, now or through an earlier request whose response was lost.
      if (error instanceof OutcomeUnknown || error.code === 'conflict') await this.#adopt();
      else this.#journal.noteSilently(`reshard rejected: ${what}: ${error.code}: ${error.detail}`);
    }
    return this.isRunning;
  }

  async #adopt(): Promise<void> {
    const latest = await this.#admin.planStatus().catch(() => null);
    if (this.isRunning || latest === null || isOver(latest)) return;
    this.#running = { id: latest.id, span: this.#journal.begin(nemesisOf(latest), `plan ${latest.id}`, 'reshards') };
  }

  /** Waits until no plan is running, the signal aborts or the time is over. */
  async whenEnded(signal: AbortSignal, limitMs = END_LIMIT_MS): Promise<void> {
    const endMs = this.#journal.now() + limitMs;
    while (this.#running !== null && !signal.aborted && this.#journal.now() < endMs) {
      const running = this.#running;
      const plan = await this.#admin.planStatus(running.id).catch(() => null);
      if (plan === null || !isOver(plan)) await sleep(POLL_MS, signal);
      else if (this.#running === running) this.#end(running.span, plan);
    }
  }

  /** Waits for the last plan after the faults have stopped. Records a stall if it stops making progress. */
  async finish(signal: AbortSignal): Promise<void> {
    await this.#adopt();
    for (let before = ''; this.#running !== null;) {
      const { id } = this.#running;
      const plan = await this.#admin.planStatus(id).catch(() => null);
      const moves = plan?.moves.map(({ from, to, phase, keys }) => `${from}→${to} ${phase}, ${keys ?? 0} keys`);
      const progress = moves?.join('; ') ?? 'status unavailable';
      if (signal.aborted) return;
      if (progress === before)
        return this.#journal.stall(
          `plan ${id} made no progress for ${END_LIMIT_MS / 1000} s after faults stopped (${progress})`,
        );
      before = progress;
      await this.whenEnded(signal);
    }
  }

  #end(span: FaultSpan, plan: PlanView): void {
    this.#running = null;
    this.#journal.end(span, plan.reason === undefined ? plan.state : `${plan.state}: ${plan.reason}`);
  }
}
