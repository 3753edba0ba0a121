/** Campaigns for a new group on each heartbeat interval for a while, because the other members may not exist yet. */
import { NO_REPLICA } from '../core/index.ts';
import { TICKS_PER_HEARTBEAT } from './context/environment.ts';
import type { ReplicaContext } from './context/replica-context.ts';

/** Shorter than the minimum election timeout, so that no other member campaigns in the meantime. */
const PREFERRED_LEADER_TICKS = 8 * TICKS_PER_HEARTBEAT;

export class FirstCampaign {
  readonly #context: ReplicaContext;
  #ticksLeft = 0;

  constructor(context: ReplicaContext) {
    this.#context = context;
  }

  start(): void {
    this.#ticksLeft = PREFERRED_LEADER_TICKS;
    this.#campaignIfLeaderless();
  }

  tick(): void {
    if (this.#ticksLeft > 0 && --this.#ticksLeft % TICKS_PER_HEARTBEAT === 0) this.#campaignIfLeaderless();
  }

  #campaignIfLeaderless(): void {
    const { core, lifecycle, schedule } = this.#context;
    if (!lifecycle.active) return;
    if (core.leader !== NO_REPLICA) {
      this.#ticksLeft = 0;
      return;
    }
    core.campaign();
    schedule();
  }
}
