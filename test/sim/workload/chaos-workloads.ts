/** Runs the transaction, range, log, lock and lease workloads from `src/kv/chaos/workloads` on simulated time. */

import { bank, bankChecker } from '../../../src/kv/chaos/workloads/bank.ts';
import { busyKey, busyKeyChecker } from '../../../src/kv/chaos/workloads/busy-key/workload.ts';
import {
  type CheckEnvironment,
  type Checker,
  call,
  type Environment,
  keysOf,
} from '../../../src/kv/chaos/workloads/calls.ts';
import { leasesChecker } from '../../../src/kv/chaos/workloads/leases/checker.ts';
import { leases } from '../../../src/kv/chaos/workloads/leases/workload.ts';
import { locksChecker } from '../../../src/kv/chaos/workloads/locks/checker.ts';
import { shortTurns } from '../../../src/kv/chaos/workloads/locks/short-turns.ts';
import { logs, logsChecker } from '../../../src/kv/chaos/workloads/logs/workload.ts';
import { multiKey, multiKeyChecker } from '../../../src/kv/chaos/workloads/multi-key.ts';
import { phantoms, phantomsChecker } from '../../../src/kv/chaos/workloads/phantoms/workload.ts';
import type { WorkloadRun } from '../../../src/kv/chaos/workloads/workload.ts';
import type { QuorateClient } from '../../../src/kv/client/index.ts';
import type { SeededRandom } from '../../../src/seeded-random.ts';
import { type SlotRanges, slotOfKey } from '../../../src/shardctrl/index.ts';
import { keysIn } from '../../kv/storage/store/support/moves.ts';
import type { SimScheduler } from '../../support/clock.ts';
import type { SimHttp } from '../../support/sim-http.ts';
import type { Trace } from '../common/trace.ts';
import { plainLists } from './plain-lists.ts';

type Definition = readonly [(env: Environment) => WorkloadRun, (env: CheckEnvironment) => Checker];

const WORKLOADS = {
  bank: [bank, bankChecker],
  'multi-key': [multiKey, multiKeyChecker],
  locks: [shortTurns, locksChecker],
  leases: [leases, leasesChecker],
} as const;
/** Workloads whose steps make many requests have fewer than three clients. */
const CLIENTS: Readonly<Record<string, number>> = { locks: 2, leases: 1, 'busy-key': 2, phantoms: 1, logs: 1 };
const PERIODS_MS = [1_000, 3_000, 5_000];
/** A step of these workloads is a burst of about ten requests or more. */
const BURSTY = ['busy-key', 'phantoms', 'logs'];
const BURSTY_PERIODS_MS = [10_000, 15_000, 20_000];
/** Enough consecutive steps to last from the start of a small move until its cutover. */
const BURST_STEPS = 6;

interface Options {
  readonly scheduler: SimScheduler;
  readonly http: SimHttp;
  readonly servingEndpoints: () => readonly string[];
  readonly random: SeededRandom;
  readonly trace: Trace;
  readonly earlyMs: () => number;
  readonly failed: (what: string) => void;
}

export class ChaosWorkloads {
  readonly #options: Options;
  readonly #workloads: (readonly [string, WorkloadRun, Checker])[] = [];
  readonly #bursts: Promise<void>[] = [];
  readonly #phantoms: WorkloadRun;
  #lastMs = 0;

  /** @param movingKey a key whose slot the nemesis often moves. The busy key, two logs and many ranges get the same slot. */
  constructor(options: Options, movingKey: string) {
    this.#options = options;
    // Varies the slots, and with them the shards, from seed to seed.
    const salt = options.random.fork('client workload keys').int(0, 999);
    for (const [name, definition] of Object.entries(WORKLOADS)) this.#add(name, `${name}${salt}/`, definition);
    const slot = slotOfKey(Buffer.from(movingKey));
    this.#addBusyKey('busy-key', [[slot, slot]]);
    this.#addLogs('logs', [[slot, slot]]);
    const list = plainLists(options.http, options.servingEndpoints);
    const create = (env: Environment) => phantoms(env, list, `{${keysIn([[slot, slot]], 1)[0]}}`);
    this.#phantoms = this.#add('phantoms', `phantoms${salt}/`, [create, phantomsChecker]).workload;
  }

  #addLogs(name: string, slots: SlotRanges): WorkloadRun {
    const prefix = keysIn(slots, 1, `${name}/`)[0]!;
    return this.#add(name, prefix, [(env) => logs(env, `{${prefix}}`), logsChecker]).workload;
  }

  #addBusyKey(name: string, slots: SlotRanges): WorkloadRun {
    return this.#add(name, keysIn(slots, 1, `${name}/`)[0]!, [busyKey, busyKeyChecker]).workload;
  }

  #add(name: string, prefix: string, [createWorkload, createChecker]: Definition) {
    const { trace, earlyMs, failed } = this.#options;
    const checker = createChecker({ prefix, earlyMs, fail: (violation) => failed(`${name}: ${violation}`) });
    const env: Environment = {
      prefix,
      now: () => this.#now(),
      earlyMs,
      sleep: (ms) => this.#sleep(ms),
      log(call) {
        trace.add(name, `${call.name} ${call.outcome}: ${call.error ?? JSON.stringify(call.result)}`);
        // The copy shows that the checker also works on a saved history.
        checker.observe(JSON.parse(JSON.stringify(call)));
      },
    };
    const workload = createWorkload(env);
    this.#workloads.push([name, workload, checker]);
    return { env, workload };
  }

  /** Resolves once `running` returns false and the last step has ended. */
  async run(createClient: (name: string) => QuorateClient, running: () => boolean): Promise<void> {
    const loops = this.#workloads.flatMap(([name, workload]) => {
      const periodMs = this.#options.random
        .fork(`${name} period`)
        .pick(BURSTY.includes(name) ? BURSTY_PERIODS_MS : PERIODS_MS);
      return Array.from({ length: CLIENTS[name] ?? 3 }, async (_, i) => {
        let client = createClient(`${name}-${i}`);
        const random = this.#options.random.fork(`${name} steps ${i}`);
        for (let step = 1; ; step++) {
          // Clients start together, so that few operations cause many conflicts.
          await this.#sleep(periodMs - (this.#options.scheduler.nowMs % periodMs) + random.between(0, 10));
          if (!running()) return;
          await workload.step(client, random);
          // These have a single loop, whose client may be tied to a node that is lost.
          if (name === 'phantoms' || name === 'logs') client = createClient(`${name}-${i}-${step}`);
        }
      });
    });
    await Promise.all(loops);
  }

  /** Runs transactions on new keys, some of them in `slots`. The periodic steps hardly ever meet a cutover. */
  burst(slots: SlotRanges, createClient: (name: string) => QuorateClient, running: () => boolean): Promise<void> {
    const burst = this.#burst(this.#bursts.length + 1, slots, createClient, running);
    this.#bursts.push(burst);
    return burst;
  }

  async #burst(number: number, ...[slots, createClient, running]: Parameters<ChaosWorkloads['burst']>): Promise<void> {
    const kind = number % 2 === 0 ? 'multi-key' : 'bank';
    const name = `moving-${kind}-${number}`;
    // The prefix is also the hash tag of two keys.
    const { env, workload } = this.#add(name, keysIn(slots, 1, `${name}/`)[0]!, WORKLOADS[kind]);
    const client = createClient(name);
    const random = this.#options.random.fork(`${name} steps`);
    // Unlike a random step, this is certain to lock a key in the slots.
    const locking = client.txn().delete(`${env.prefix}unused`);
    for (const key of keysOf(env, 6)) locking.get(key);
    const extra = this.#extraStep(number, slots, client, random);
    await call(env, 'lock all keys', () => locking.commit());
    for (let step = 0; step < BURST_STEPS && running(); step++) await workload.step(client, random);
    await extra;
  }

  /** The costlier workloads take turns to join a burst. Most ranges of the phantom workload include all slots. */
  async #extraStep(number: number, slots: SlotRanges, client: QuorateClient, random: SeededRandom): Promise<void> {
    if (number % 3 === 1)
      await this.#addBusyKey(`moving-busy-key-${number}`, slots).step(client, random.fork('busy key'));
    if (number % 6 === 2) await this.#phantoms.step(client, random.fork('phantoms'));
    if (number % 6 === 3) await this.#addLogs(`moving-logs-${number}`, slots).step(client, random.fork('logs'));
  }

  async finish(client: QuorateClient): Promise<void> {
    // A write in flight is not in the history yet, although the final read may see it.
    await Promise.all(this.#bursts);
    // Side by side, because a node that responds to nothing can delay each request by seconds.
    await Promise.all(
      this.#workloads.map(async ([, workload, checker]) => {
        await workload.finish(client);
        checker.finish();
      }),
    );
  }

  /** Strictly increasing. A call made at the instant of a response would otherwise count as concurrent with it. */
  #now(): number {
    this.#lastMs = Math.max(this.#options.scheduler.nowMs, this.#lastMs + 1e-6);
    return this.#lastMs;
  }

  #sleep(ms: number): Promise<void> {
    return new Promise((resolve) => this.#options.scheduler.after(ms, resolve));
  }
}
