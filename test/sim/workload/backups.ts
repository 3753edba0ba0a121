/** Takes backups during transfers throughout a run, and several after the faults, which must succeed. */

import { type QuorateClient, QuorateError } from '../../../src/kv/client/index.ts';
import { BackupError } from '../../../src/kv/tools/backup/archive/target.ts';
import type { SeededRandom } from '../../../src/seeded-random.ts';
import type { SimScheduler } from '../../support/clock.ts';
import { collectBackup } from '../../support/collect-backup.ts';
import type { SimHttp } from '../../support/sim-http.ts';
import type { Trace } from '../common/trace.ts';
import { bankViolation, instantViolation, type TakenBackup } from '../invariants/backup/consistent-cut.ts';
import type { CommittedChanges } from '../invariants/watch/committed-changes.ts';

export interface BackupsOptions {
  readonly scheduler: SimScheduler;
  readonly http: SimHttp;
  readonly nodes: readonly { readonly id: string }[];
  readonly random: SeededRandom;
  readonly committed: CommittedChanges;
  readonly trace: Pick<Trace, 'add'>;
  readonly failed: (what: string) => void;
}

const MAX_INTERVAL_MS = 6_000;
const ACCOUNTS = [...'abcdef'].map((name) => `bank-in-backup/${name}`);
const TRANSFERS = 3;
/** Few backups succeed during the faults, because every shard needs a leader. */
const FINAL_BACKUPS = 6;

const isExpected = (error: unknown): boolean =>
  error instanceof QuorateError
    ? error.code === 'unavailable'
    : error instanceof BackupError && error.message.startsWith('giving up');

/** The share of cuts during which the transfers are concurrent instead of consecutive. */
export const TOGETHER_PROBABILITY = 0.3;

/** Starts several transfers between two accounts at once, so that a cut can find a commit that writes a key repeatedly. */
export async function transferTogether(
  client: QuorateClient,
  accounts: readonly string[],
  random: SeededRandom,
): Promise<void> {
  const [from, to] = random.shuffle(accounts) as [string, string];
  const transfers = [1, 2, 4, 8].map((amount) => client.txn().incr(from, -amount).incr(to, amount).commit());
  for (const ended of await Promise.allSettled(transfers)) if (ended.status === 'rejected') throw ended.reason;
}

export class Backups {
  readonly #options: BackupsOptions;
  readonly #taken: TakenBackup[] = [];
  #stopping = false;
  #savedAfterStop = 0;

  constructor(options: BackupsOptions) {
    this.#options = options;
    void this.#run();
  }

  get finished(): boolean {
    return this.#savedAfterStop === FINAL_BACKUPS;
  }

  stop(): void {
    this.#stopping = true;
  }

  /** Call it once all transactions have finished. */
  check(): void {
    for (const backup of this.#taken) this.#report(instantViolation(backup, this.#options.committed));
  }

  #report(violation: string | null): void {
    if (violation !== null) this.#options.failed(`backup: ${violation}`);
  }

  async #run(): Promise<void> {
    const { http, nodes, random } = this.#options;
    const endpoints = nodes.map(({ id }) => `http://${id}:80`);
    const client = http.client({ endpoints, timeoutMs: 2_500, direct: false, random: random.fork('client') });
    while (!this.finished) {
      if (!this.#stopping) await this.#sleep(MAX_INTERVAL_MS);
      const [saved] = await Promise.all([this.#sleep(30).then(() => this.#take(client)), this.#transfer(client)]);
      if (saved && this.#stopping) this.#savedAfterStop++;
    }
    client.close();
  }

  /** The other workloads hardly ever write during the few milliseconds of a cut. */
  async #transfer(client: QuorateClient): Promise<void> {
    try {
      if (this.#options.random.chance(TOGETHER_PROBABILITY))
        return await transferTogether(client, ACCOUNTS, this.#options.random);
      for (let i = 1; i <= TRANSFERS; i++) {
        const [from, to] = this.#options.random.shuffle(ACCOUNTS) as [string, string];
        await client.txn().incr(from, -i).incr(to, i).commit();
      }
    } catch (error) {
      if (!(error instanceof QuorateError)) throw error;
    }
  }

  async #take(client: QuorateClient): Promise<boolean> {
    const { scheduler, random, committed, trace } = this.#options;
    // A short pause ends before all shards are held.
    const maxPauseMs = random.pick([10, 500]);
    const from = committed.count;
    try {
      const { records } = await collectBackup(scheduler, { client, maxPauseMs });
      const backup = { records, from, to: committed.count };
      trace.add('backup', `saved ${records.size} keys`);
      this.#taken.push(backup);
      this.#report(bankViolation(backup));
      return true;
    } catch (error) {
      trace.add('backup', String(error));
      if (!isExpected(error)) this.#report(String(error));
      return false;
    }
  }

  #sleep(maxMs: number): Promise<void> {
    const { scheduler, random } = this.#options;
    return new Promise((resolve) => scheduler.after(random.between(0, maxMs), resolve));
  }
}
