/**
 * Holds the engine snapshots from which watchers read their initial state. A snapshot keeps deleted data on disk, so
 * their number and lifetime are limited. A watcher that loses one starts over.
 */

import type { Clock, GroupId, Random, Replica, ReplicaHost, Timer } from '../../raft/index.js';
import type { KeyRange } from '../api/index.js';
import { kvMachineOf, readState } from '../replica/state-access.js';
import type { KvStateMachine, PinnedRecords } from '../store/index.js';
import type { Sample, ViewPage } from './watch-methods.js';

const MAX_VIEWS = 4_096;
const IDLE_MS = 30_000;
const LIFETIME_MS = 600_000;
const PAGE = { limit: 256, maxBytes: 64 * 1024, keysOnly: false } as const;

interface PinnedViewsOptions {
  readonly clock: Clock;
  readonly random: Random;
  readonly host: ReplicaHost;
}

interface View {
  readonly replica: Replica;
  readonly machine: KvStateMachine;
  readonly records: PinnedRecords;
  readonly deadlineMs: number;
  timer: Timer;
}

export class PinnedViews {
  readonly #options: PinnedViewsOptions;
  readonly #views = new Map<string, View>();
  #opening = 0;

  constructor(options: PinnedViewsOptions) {
    this.#options = options;
  }

  /** Pins records that reflect at least the entries applied so far. Resolves to null if that is not possible now. */
  async pin(replica: Replica): Promise<Omit<Sample, 'handoffs'> | null> {
    if (this.#views.size + this.#opening >= MAX_VIEWS) return null;
    const { clock, random } = this.#options;
    const { applied } = replica;
    const machine = kvMachineOf(replica);
    this.#opening++;
    const records = await replica
      .settled()
      .then(() => machine.pinRecords())
      .finally(() => this.#opening--);
    // A replica that has stopped writing to this engine also counts as settled.
    if (records.index < applied) return records.close().then(() => null);
    // Random, so that a request meant for a previous process matches nothing.
    const id = `${replica.group}/${records.index}/${random.next()}`;
    const timer = clock.after(IDLE_MS, () => this.release(id));
    this.#views.set(id, { replica, machine, records, timer, deadlineMs: clock.monotonicMs() + LIFETIME_MS });
    return { index: records.index, served: records.served, view: id };
  }

  /** Reads the first keys of the range. Resolves to null if the view is lost. */
  async page(id: string, range: KeyRange): Promise<ViewPage | null> {
    const { clock, host } = this.#options;
    const view = this.#views.get(id);
    if (view === undefined || view.replica.machine !== view.machine || clock.monotonicMs() > view.deadlineMs)
      return null;
    view.timer.cancel();
    view.timer = clock.after(IDLE_MS, () => this.release(id));
    const page = await readState(host, view.replica, () =>
      view.records.page({ ...range, ...PAGE }).catch((error: unknown) => {
        if (this.#views.has(id)) throw error;
        return null;
      }),
    );
    if (page?.next === null) this.release(id);
    return page;
  }

  release(id: string): void {
    const view = this.#views.get(id);
    this.#views.delete(id);
    view?.timer.cancel();
    // Closing fails only if the engine is closed already.
    view?.records.close().catch(() => undefined);
  }

  /** Releases the views of one shard, or of all. */
  releaseAll(shard?: GroupId): void {
    for (const [id, { replica }] of this.#views) if (shard === undefined || replica.group === shard) this.release(id);
  }
}
