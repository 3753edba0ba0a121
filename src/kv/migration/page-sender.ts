/**
 * Sends the pages of one copy to the destination's leader, with retries and throttling. Rejects with `ShardUnavailable`
 * when the deadline passes or the source replica loses leadership.
 */
import type { Clock, GroupId, Replica } from '../../raft/index.js';
import { ShardUnavailable, type SlotResponse } from '../../shardctrl/index.js';
import type { ShardClient } from '../replica/shard-client.js';
import { delay, withTimeout } from '../rpc/waiting.js';
import { COPY_PAGE_BYTES } from './copy-slots.js';
import type { Pacer } from './pacer.js';
import type { MigrationThrottle } from './throttle.js';

/** Doubles with each retry, to allow for slow disks and links. */
const FIRST_ATTEMPT_MS = 2_000;
const LEADERSHIP_POLL_MS = 500;

interface PageSenderOptions {
  readonly clock: Clock;
  readonly shardClient: ShardClient;
  readonly throttle: MigrationThrottle;
  readonly source: Replica;
  readonly destination: GroupId;
  /** Bytes per second, or null for no limit. */
  readonly maxRate: number | null;
  /** Monotonic. */
  readonly deadlineMs: number;
}

export class PageSender {
  readonly #options: PageSenderOptions;
  readonly #pacer: Pacer;

  constructor(options: PageSenderOptions) {
    this.#options = options;
    this.#pacer = options.throttle.createPacer(options.maxRate, options.deadlineMs);
  }

  get maxInflight(): number {
    return this.#pacer.maxInflight;
  }

  async send(commands: readonly Buffer[]): Promise<SlotResponse> {
    const { clock, shardClient, destination, deadlineMs } = this.#options;
    for (let attemptMs = FIRST_ATTEMPT_MS; ; attemptMs *= 2) {
      this.#assertLeader();
      const remainingMs = Math.max(1, deadlineMs - clock.monotonicMs());
      try {
        return await this.#whileLeader(shardClient.page(destination, commands, Math.min(remainingMs, attemptMs)));
      } catch (error) {
        if (!(error instanceof ShardUnavailable) || remainingMs <= attemptMs) throw error;
      }
    }
  }

  async sendThrottled(page: Buffer): Promise<SlotResponse> {
    const { clock, throttle } = this.#options;
    await throttle.yieldToCutovers();
    const startedMs = clock.monotonicMs();
    const response = await this.send([page]);
    await this.#sleep(this.#pacer.delayAfterPage(page.length, startedMs, page.length / COPY_PAGE_BYTES));
    return response;
  }

  awaitLowLoad(): Promise<void> {
    return this.#options.throttle.awaitLowLoad(this.#pacer, (delayMs) => this.#sleep(delayMs));
  }

  async #whileLeader(pending: Promise<SlotResponse>): Promise<SlotResponse> {
    for (;;) {
      const response = await withTimeout(this.#options.clock, pending, LEADERSHIP_POLL_MS, null);
      if (response !== null) return response;
      this.#assertLeader();
    }
  }

  /** Sleeps in steps, because a low rate limit can produce delays of minutes. */
  async #sleep(delayMs: number): Promise<void> {
    let remainingMs = delayMs;
    do {
      await delay(this.#options.clock, Math.min(remainingMs, LEADERSHIP_POLL_MS));
      this.#assertLeader();
      remainingMs -= LEADERSHIP_POLL_MS;
    } while (remainingMs > 0);
  }

  #assertLeader(): void {
    const { source } = this.#options;
    if (!source.isReadyLeader) throw new ShardUnavailable(`this node no longer leads s${source.group}`);
  }
}
