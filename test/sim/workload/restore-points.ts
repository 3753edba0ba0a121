/** Runs a continuous backup throughout a run, kills it at random, and checks that each point is the state at its cut. */

import type { BackupCut } from '../../../src/kv/api/index.ts';
import { type QuorateClient, QuorateError } from '../../../src/kv/client/index.ts';
import { readCatalog } from '../../../src/kv/tools/backup/points/catalog.ts';
import { PointReader } from '../../../src/kv/tools/backup/points/point-reader.ts';
import { NEWEST_LEVEL } from '../../../src/shardctrl/index.ts';
import { MemoryTarget } from '../../kv/tools/backup/memory-target.ts';
import { recordsOf, startFollowing } from '../../support/sim-follow.ts';
import { bankViolation, instantViolation } from '../invariants/backup/consistent-cut.ts';
import { type BackupsOptions, TOGETHER_PROBABILITY, transferTogether } from './backups.ts';

/** Seeds from this one on have a continuous backup. Most mutants do not need one, and run lower seeds. */
export const FIRST_POINTS_SEED = 1_000;
/** The restorable points that must be written after the faults. */
const FINAL_POINTS = 4;
const KEYS = Array.from({ length: 24 }, (_, i) => `in-point/${i}`);
const ACCOUNTS = [...'abcdef'].map((name) => `bank-in-point/${name}`);
/** The history omits a value of this size. */
const LARGE_VALUE = 'v'.repeat(4_097);

export class FollowedBackup {
  readonly #options: BackupsOptions;
  readonly #storage = new MemoryTarget();
  /** By id: the numbers of committed changes when a cut was requested and returned. */
  readonly #cuts = new Map<string, { readonly from: number; readonly to: number }>();
  #stopping = false;
  #pointsAfterStop = 0;
  finished = false;

  constructor(options: BackupsOptions) {
    this.#options = options;
    this.#run().catch((error: Error) => options.failed(`restore point: ${error.stack}`));
  }

  stop(): void {
    this.#stopping = true;
  }

  /** Call it once all transactions have finished. */
  async check(): Promise<void> {
    const { committed, failed } = this.#options;
    const { entries } = await readCatalog(this.#storage, null);
    const restorable = entries.filter(({ chain }) => chain.base !== null);
    if (restorable.length < FINAL_POINTS) failed(`restore point: only ${restorable.length} can be restored`);
    for (const entry of restorable) {
      const reader = await PointReader.open(this.#storage, entry, null);
      const [, cut] = [...this.#cuts].find(([id]) => id.includes(reader.point.id.slice(-12)))!;
      const backup = { ...cut, records: await recordsOf(reader) };
      const violation =
        instantViolation(backup, committed) ?? bankViolation(backup) ?? (await reader.verify().catch(String));
      if (violation) return failed(`restore point ${entry.name}: ${violation}`);
    }
  }

  async #run(): Promise<void> {
    const { scheduler, random, trace } = this.#options;
    const client = this.#connect();
    while (this.#pointsAfterStop < FINAL_POINTS) {
      const { done, kill } = startFollowing(scheduler, {
        client,
        storage: this.#storage,
        intervalMs: random.pick([500, 1_000, 3_000]),
        chainLimits: { points: random.pick([5, 100]), bytes: 2 ** 20 },
        beforeChange: (name) => this.#sleep(name.startsWith('bases/') ? 400 : 20),
        log: (_, message) => trace.add('backup', message),
        onPoint: ({ name, had_base: isRestorable }) => {
          trace.add('backup', `point ${name}`);
          if (this.#stopping && isRestorable && ++this.#pointsAfterStop === FINAL_POINTS) kill();
        },
      });
      void this.#sleep(20_000).then(() => this.#stopping || kill());
      await done;
      if (!this.#stopping) await this.#sleep(random.pick([100, 8_000]));
    }
    client.close();
    this.finished = true;
  }

  /** Returns a client that records its cuts, and writes during each of them, which the other workloads rarely do. */
  #connect(): QuorateClient {
    const { http, nodes, random, committed } = this.#options;
    const endpoints = nodes.map(({ id }) => `http://${id}:80`);
    const client = http.client({ endpoints, timeoutMs: 2_500, direct: false, random: random.fork('client') });
    const request = client.admin.request.bind(client.admin);
    client.admin.request = async (operation, input, options) => {
      if (operation !== 'POST /v1/admin/backups') return request(operation, input, options);
      this.#write(client).catch((error: unknown) => {
        if (!(error instanceof QuorateError || this.finished)) throw error;
      });
      await this.#sleep(40);
      const from = committed.count;
      const cut = await request(operation, input, options);
      this.#cuts.set((cut as BackupCut).id, { from, to: committed.count });
      // Rolling upgrades end at a level that exists only in tests.
      return Object.assign(cut, { level: NEWEST_LEVEL });
    };
    return client;
  }

  async #write(client: QuorateClient): Promise<void> {
    const { random } = this.#options;
    if (random.chance(TOGETHER_PROBABILITY)) return transferTogether(client, ACCOUNTS, random);
    for (let i = 1; i <= 2; i++) {
      const [from, to] = random.shuffle(ACCOUNTS) as [string, string];
      const [large, brief, deleted] = random.shuffle(KEYS) as [string, string, string];
      const transfer = client.txn().incr(from, -i).incr(to, i);
      await transfer.put(large, LARGE_VALUE).put(brief, 'v', { ttlMs: 1_500 }).delete(deleted).commit();
    }
  }

  #sleep(maxMs: number): Promise<void> {
    const { scheduler, random } = this.#options;
    return new Promise((resolve) => scheduler.after(random.between(0, maxMs), resolve));
  }
}
