/** Takes backups throughout a run, and one after the faults, which must succeed. */
import { BackupError } from '../../../src/kv/backup/archive/target.js';
import { QuorateError } from '../../../src/kv/client/index.js';
import type { SimScheduler } from '../../support/clock.js';
import { collectBackup } from '../../support/collect-backup.js';
import type { SimRandom } from '../../support/random.js';
import type { SimHttp } from '../../support/sim-http.js';
import type { Trace } from '../common/trace.js';
import { bankViolation, instantViolation, type TakenBackup } from '../invariants/backup/consistent-cut.js';
import type { CommittedChanges } from '../invariants/watch/committed-changes.js';

interface BackupsOptions {
  readonly scheduler: SimScheduler;
  readonly http: SimHttp;
  readonly nodes: readonly { readonly id: string }[];
  readonly random: SimRandom;
  readonly committed: CommittedChanges;
  readonly trace: Trace;
  readonly failed: (what: string) => void;
}

/** The transaction workloads start their steps at multiples of a second. */
const PERIOD_MS = 3_000;

const isExpected = (error: unknown): boolean =>
  error instanceof QuorateError
    ? error.code === 'unavailable' || error.code === 'upgrade_required'
    : error instanceof BackupError && error.message.startsWith('giving up');

export class Backups {
  readonly #options: BackupsOptions;
  readonly #taken: TakenBackup[] = [];
  #stopping = false;
  /** True once a backup has succeeded after `stop`. */
  finished = false;

  constructor(options: BackupsOptions) {
    this.#options = options;
    void this.#run();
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
    const { scheduler, http, nodes, random, committed, trace } = this.#options;
    const endpoints = nodes.map(({ id }) => `http://${id}:80`);
    const client = http.client({ endpoints, timeoutMs: 2_500, direct: false, random: random.fork('client') });
    while (!this.finished) {
      const delayMs = PERIOD_MS - (scheduler.nowMs % PERIOD_MS) + random.between(0, 30);
      await new Promise<void>((resolve) => scheduler.after(delayMs, resolve));
      // A short pause ends before all shards are held.
      const maxPauseMs = this.#stopping ? undefined : random.pick([1, 5, 100, 500]);
      const from = committed.count;
      try {
        const { records } = await collectBackup(scheduler, { client, maxPauseMs });
        const backup = { records, from, to: committed.count };
        trace.add('backup', `saved ${records.size} keys`);
        this.#taken.push(backup);
        this.#report(bankViolation(backup));
        this.finished = this.#stopping;
      } catch (error) {
        trace.add('backup', String(error));
        if (!isExpected(error)) this.#report(String(error));
      }
    }
    client.close();
  }
}
