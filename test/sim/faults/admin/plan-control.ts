/**
 * The `plan_control` fault: pauses, resumes, speeds up and cancels the running plan at random moments. Paused plans are resumed in
 * the recovery phase at the latest.
 */
import type { AdminService, PlanAction } from '../../../../src/kv/api/index.js';
import type { SimRandom } from '../../../../src/kv/chaos/support/random.js';
import type { SimScheduler } from '../../../support/clock.js';
import type { SimNode } from '../../cluster/sim-node.js';
import type { Trace } from '../../common/trace.js';

export interface PlanControlOptions {
  readonly scheduler: SimScheduler;
  readonly nodes: readonly SimNode[];
  readonly random: SimRandom;
  readonly trace: Trace;
  readonly failed: (what: string) => void;
}

/** Errors expected during faults. `conflict` means that the plan has ended or is ending. */
const EXPECTED_ERRORS: ReadonlySet<string> = new Set(['no_leader', 'unavailable', 'outcome_unknown', 'conflict']);
const TIMEOUT_MS = 3_000;
const RESUME_EVERY_MS = 500;

export class PlanControl {
  readonly #options: PlanControlOptions;
  #recovering = false;
  #speedRequests = 0;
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
        trace.add('nemesis', `request to ${node.id}: ${action} plan ${id}`);
        // Resume soon, since a paused plan exercises nothing.
        if (action === 'pause') scheduler.after(random.between(100, 3_000), () => this.#control('resume'));
        return this.#request(admin, id, action).then(() => {
          // A plan that is rolling back must reject a pause, or the rollback would never finish.
          if (action === 'cancel' && random.chance(0.5)) return this.#request(admin, id, 'pause');
          return undefined;
        });
      });
    });
  }

  async #request(admin: AdminService, id: string, action: PlanAction | 'speed'): Promise<void> {
    const fast = action === 'speed' && this.#options.random.chance(0.5);
    if (action === 'speed') this.#speedRequests++;
    const [requests, wasAlone] = [this.#speedRequests, action === 'speed' && this.#unansweredSpeeds++ === 0];
    const result = await (action === 'speed'
      ? admin.setPlanSpeed({ id, fast }, TIMEOUT_MS)
      : admin[`${action}Plan`]({ id }, TIMEOUT_MS));
    if (action === 'speed' && (result.ok || result.error.code !== 'outcome_unknown')) this.#unansweredSpeeds--;
    // The response shows the plan after the whole apply round, which can include another change of the speed.
    if (result.ok && wasAlone && requests === this.#speedRequests && (result.value.fast ?? false) !== fast)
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
