/**
 * Sends the pages of one copy to the destination's leader, with retries and throttling. Rejects with `ShardUnavailable`
 * when the deadline passes or the source replica loses leadership.
 */
import type { Clock, GroupId, Replica, ThrottledJob, Work } from '../../../raft/index.ts';
import { ShardUnavailable, type SlotResponse } from '../../../shardctrl/index.ts';
import type { ShardClient } from '../../cluster/replica/shard-client.ts';
import { withTimeout } from '../../cluster/rpc/waiting.ts';

const LEADERSHIP_POLL_MS = 500;

interface PageSenderOptions {
  readonly clock: Clock;
  readonly shardClient: ShardClient;
  readonly source: Replica;
  readonly destination: GroupId;
  /** Monotonic. */
  readonly deadlineMs: number;
}

export class PageSender {
  readonly #options: PageSenderOptions;

  constructor(options: PageSenderOptions) {
    this.#options = options;
  }

  async send(commands: readonly Buffer[]): Promise<SlotResponse> {
    const { clock, shardClient, source, destination, deadlineMs } = this.#options;
    this.#assertLeader();
    const timeoutMs = Math.max(1, Math.ceil(deadlineMs - clock.monotonicMs()));
    const sent = shardClient.page(destination, commands, timeoutMs, () => !source.isReadyLeader);
    return this.#whileLeader(sent).catch((error: unknown) => {
      this.#assertLeader();
      throw error;
    });
  }

  /** Waits for the job's turn, which can take minutes under a low rate limit. */
  async pace(job: ThrottledJob, work: Work): Promise<void> {
    await this.#whileLeader(job.pace(work));
    if (this.#options.clock.monotonicMs() > this.#options.deadlineMs) throw new ShardUnavailable('the copy timed out');
  }

  async #whileLeader<T>(pending: Promise<T>): Promise<T> {
    for (;;) {
      const response = await withTimeout(this.#options.clock, pending, LEADERSHIP_POLL_MS, null);
      if (response !== null) return response;
      this.#assertLeader();
    }
  }

  #assertLeader(): void {
    const { source } = this.#options;
    if (!source.isReadyLeader) throw new ShardUnavailable(`this node no longer leads s${source.group}`);
  }
}
