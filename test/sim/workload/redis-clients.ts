/** Runs the Redis workload from `src/kv/chaos/workloads` on simulated nodes. */

import type { Checker } from '../../../src/kv/chaos/workloads/calls.ts';
import { redisChecker } from '../../../src/kv/chaos/workloads/redis/checker.ts';
import { RedisWorkload } from '../../../src/kv/chaos/workloads/redis/workload.ts';
import type { SeededRandom } from '../../../src/seeded-random.ts';
import type { SimScheduler } from '../../support/clock.ts';
import type { ClusterView } from '../cluster/cluster-view.ts';
import { RedisListeners } from '../cluster/redis-listeners.ts';
import type { SimNode } from '../cluster/sim-node.ts';
import type { Trace } from '../common/trace.ts';

const CLIENTS = 3;
/** Covers clock drift, and the granularity of the router's timers. */
const LATE_MS = 1_500;

interface Options {
  readonly scheduler: SimScheduler;
  readonly cluster: ClusterView;
  readonly random: SeededRandom;
  readonly trace: Trace;
  readonly fail: (what: string) => void;
}

export class RedisClients {
  readonly #options: Options;
  readonly #listeners: RedisListeners;
  readonly #workload: RedisWorkload;
  readonly #checker: Checker;
  #lastMs = 0;

  /** @param name begins the keys, and must be unique in the run */
  constructor(name: string, options: Options) {
    const { scheduler, random, trace } = options;
    const fail = (what: string): void => options.fail(`redis: ${what}`);
    this.#options = options;
    this.#listeners = new RedisListeners(scheduler, random.fork('listeners'), fail);
    // The number varies the slots from seed to seed.
    const prefix = `${name}${random.fork('keys').int(0, 999)}/`;
    this.#checker = redisChecker({ prefix, earlyMs: () => 0, lateMs: LATE_MS, fail });
    this.#workload = new RedisWorkload({
      prefix,
      // Strictly increasing. A call made at the instant of a reply would otherwise count as concurrent with it.
      now: () => (this.#lastMs = Math.max(scheduler.nowMs, this.#lastMs + 1e-6)),
      sleep: (ms) => this.#sleep(ms),
      log: (call) => {
        trace.add('redis', `${call.name} ${call.outcome}: ${call.error ?? JSON.stringify(call.result)}`);
        // The copy shows that the checker also works on a saved history.
        this.#checker.observe(JSON.parse(JSON.stringify(call)));
      },
    });
  }

  /** See `RedisWorkload.writes`. */
  get writes(): number {
    return this.#workload.writes;
  }

  /** Adds a client that connects to any of `nodes`, and returns a function that runs its next pipeline. */
  addClient(number: number, nodes: readonly SimNode[]): () => Promise<void> {
    const random = this.#options.random.fork(`client ${number}`);
    return this.#workload.addClient(random, () => this.#listeners.connect(random.pick(nodes)));
  }

  /** Runs clients on all nodes until `isRunning` returns false, and then calls `finish`. */
  async run(isRunning: () => boolean): Promise<void> {
    const { scheduler, cluster } = this.#options;
    const random = this.#options.random.fork('pace');
    const periodMs = random.pick([1_500, 3_000]);
    const loops = Array.from({ length: CLIENTS }, async (_, i) => {
      const step = this.addClient(i, cluster.nodes);
      while (isRunning()) {
        await step();
        // Clients start together, so that few pipelines cause many conflicts.
        await this.#sleep(periodMs - (scheduler.nowMs % periodMs) + random.between(0, 10));
      }
    });
    await Promise.all(loops);
    await this.finish();
  }

  /** Runs the final pipelines and checks the history. Rejects if the cluster is unavailable. */
  async finish(): Promise<void> {
    const { cluster } = this.#options;
    const random = this.#options.random.fork('final client');
    const serving = (): SimNode => random.pick(cluster.nodes.filter((node) => cluster.mustServe(node)));
    await this.#workload.finish(random, () => this.#listeners.connect(serving()));
    this.#checker.finish();
  }

  #sleep(ms: number): Promise<void> {
    return new Promise((resolve) => this.#options.scheduler.after(ms, resolve));
  }
}
