/**
 * The `plan_control` fault: pauses, resumes, cancels and changes the limits of the running plan at random moments. Paused
 * plans are resumed, and copy limits lifted, in the recovery phase at the latest.
 */
import type { AdminService, PlanAction, PlanView } from '../../../../src/kv/api/index.ts';
import type { SeededRandom } from '../../../../src/seeded-random.ts';
import type { SimScheduler } from '../../../support/clock.ts';
import type { SimNode } from '../../cluster/sim-node.ts';
import type { Trace } from '../../common/trace.ts';

export interface PlanControlOptions {
  readonly scheduler: SimScheduler;
  readonly nodes: readonly SimNode[];
  readonly random: SeededRandom;
  readonly trace: Trace;
  readonly failed: (what: string) => void;
}

/** Errors expected during faults. `conflict` means that the plan has ended or is ending. */
const EXPECTED_ERRORS: ReadonlySet<string> = new Set(['no_leader', 'unavailable', 'outcome_unknown', 'conflict']);
const TIMEOUT_MS = 3_000;
const RESUME_EVERY_MS = 500;

const SPEEDS: readonly Omit<Parameters<AdminService['setPlanSpeed']>[0], 'id'>[] = [
  { fast: true },
  { fast: false },
  { max_latency_ms: 5 },
  { max_latency_ms: 500, max_rate_bytes: 20_000 },
  { max_rate_bytes: 1_024 },
  { fast: true, max_rate_bytes: null },
];

/** True if the plan has the limits that were requested. */
function hasSpeed(plan: PlanView, { fast, max_latency_ms, max_rate_bytes }: (typeof SPEEDS)[number]): boolean {
  const hasLatency = (plan.fast ?? false) === (fast ?? false) && plan.max_latency_ms === max_latency_ms;
  const hasRate = (plan.max_rate_bytes ?? null) === max_rate_bytes;
  return ((fast ?? max_latency_ms) === undefined || hasLatency) && (max_rate_bytes === undefined || hasRate);
}

export class PlanControl {
  readonly #options: PlanControlOptions;
  #recovering = false;
  #speedRequests = 0;
  /** The plans that this fault has given a copy limit. */
  readonly #limited = new Set<string>();
  /** An unanswered request may still be applied. */
  #unansweredSpeeds = 0;

  constructor(options: PlanControlOptions) {
    this.#options = options;
  }

  begin(): void {
    if (this.#recovering) return;
    this.#control(this.#options.random.pick(['pause', 'pause', 'resume', 'resume', 'cancel', 'speed'] as const));
  }

  cancel(): void {
    this.#control('cancel');
  }

  #control(action: PlanAction | 'speed'): void {
    const { nodes, random, scheduler, trace } = this.#options;
    const node = random.pick(nodes);
    const admin = node.node?.admin;
    if (admin === undefined) return;
    node.clock?.run(() => {
      void admin.latestPlan({}, TIMEOUT_MS).then((found) => {
        if (!found.ok || !['running', 'paused'].includes(found.value.state)) return undefined;
        const { id } = found.value;
        if (action === 'resume' && this.#limited.has(id) && found.value.max_rate_bytes !== undefined)
          void this.#request(admin, id, 'speed', { max_rate_bytes: null });
        trace.add('nemesis', `request to ${node.id}: ${action} plan ${id}`);
        // Resume soon and lift the copy limit, since a plan that hardly moves exercises nothing.
        if (action === 'pause' || action === 'speed')
          scheduler.after(random.between(100, 3_000), () => this.#control('resume'));
        return this.#request(admin, id, action).then(() => {
          // A plan that is rolling back must reject a pause, or the rollback would never finish.
          if (action === 'cancel' && random.chance(0.5)) return this.#request(admin, id, 'pause');
          return undefined;
        });
      });
    });
  }

  async #request(
    admin: AdminService,
    id: string,
    action: PlanAction | 'speed',
    speed = action === 'speed' ? this.#options.random.pick(SPEEDS) : {},
  ): Promise<void> {
    if (typeof speed.max_rate_bytes === 'number') this.#limited.add(id);
    if (action === 'speed') this.#speedRequests++;
    const [requests, wasAlone] = [this.#speedRequests, action === 'speed' && this.#unansweredSpeeds++ === 0];
    const result = await (action === 'speed'
      ? admin.setPlanSpeed({ id, ...speed }, TIMEOUT_MS)
      : admin[`${action}Plan`]({ id }, TIMEOUT_MS));
    if (action === 'speed' && (result.ok || result.error.code !== 'outcome_unknown')) this.#unansweredSpeeds--;
    // The response shows the plan after the whole apply round, which can include another change of the speed.
    if (result.ok && wasAlone && requests === this.#speedRequests && !hasSpeed(result.value, speed))
      this.#options.failed(`plan ${id} ignored a change of its speed`);
    if (result.ok) this.#options.trace.add('nemesis', `plan ${id} is ${result.value.state}`);
    else if (!EXPECTED_ERRORS.has(result.error.code))
      this.#options.failed(`${action} of plan ${id} rejected with ${result.error.code}: ${result.error.detail}`);
  }

  /** Keeps resuming the plan, because a pause request may still be in flight. */
  recover(): void {
    this.#recovering = true;
    this.#control('resume');
    this.#options.scheduler.after(RESUME_EVERY_MS, () => this.recover());
  }
}
