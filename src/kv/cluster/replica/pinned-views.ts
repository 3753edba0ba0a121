/**
 * Holds engine snapshots for readers that span many requests, such as watchers and backups. A snapshot keeps deleted
 * data on disk, so each is leased: it is released unless it is read or renewed. A reader that loses one starts over.
 */

import type { Clock, GroupId, Replica, ReplicaHost, Timer } from '../../../raft/index.ts';
import type { KvStateMachine } from '../../storage/store/index.ts';
import { kvMachineOf, readState } from './state-access.ts';

const LEASE_MS = 30_000;

interface View {
  /** The log index that the view reflects. */
  readonly index: number;
  close(): Promise<void>;
}

interface PinnedViewsOptions<T> {
  readonly clock: Clock;
  readonly host: ReplicaHost;
  readonly maxViews: number;
  /** True while the open views keep too much memory. A new view then replaces all stalled ones. */
  readonly isShortOfMemory?: () => boolean;
  /** The longest time for which a view can be renewed, counted from when it was pinned. */
  readonly lifetimeMs: number;
  /** Called synchronously by `pin`. */
  readonly open: (machine: KvStateMachine, replica: Replica) => Promise<T>;
}

interface Lease<T> {
  readonly replica: Replica;
  readonly machine: KvStateMachine;
  readonly deadlineMs: number;
  /** Null while it is being opened. */
  view: T | null;
  timer: Timer | null;
}

export class PinnedViews<T extends View> {
  readonly #options: PinnedViewsOptions<T>;
  readonly #leases = new Map<string, Lease<T>>();
  /** The ids of views whose readers make no progress, starting with the one that stalled first. */
  readonly #stalled = new Set<string>();

  constructor(options: PinnedViewsOptions<T>) {
    this.#options = options;
  }

  /**
   * Pins a view that reflects at least the entries applied so far. Resolves to null if that is not possible now, or if
   * `id` is in use.
   */
  async pin(id: string, replica: Replica): Promise<T | null> {
    const { clock, host, maxViews, lifetimeMs, open, isShortOfMemory } = this.#options;
    // Each view keeps the write buffer of its time in memory, so that views of different times add up without a bound.
    if (isShortOfMemory?.()) for (const stalled of this.#stalled) this.release(stalled);
    // At the limit, evict a stalled view. Otherwise clients that stop reading could occupy all views.
    const [stalled] = this.#stalled;
    if (this.#leases.size >= maxViews && stalled !== undefined) this.release(stalled);
    if (this.#leases.size >= maxViews || this.#leases.has(id)) return null;
    const { applied } = replica;
    const machine = kvMachineOf(replica);
    const lease: Lease<T> = { replica, machine, deadlineMs: clock.monotonicMs() + lifetimeMs, view: null, timer: null };
    this.#leases.set(id, lease);
    this.renew(id);
    const view = await readState(host, replica, () => open(machine, replica));
    if (this.#leases.get(id) !== lease) {
      close(view);
      return null;
    }
    lease.view = view;
    // If the replica has stopped writing to this engine, the view may be too old.
    if (view !== null && view.index >= applied) return view;
    this.release(id);
    return null;
  }

  /** Extends the lease. Returns false if the view is lost. A stalled view is released if a new one needs its place. */
  renew(id: string, isStalled = false): boolean {
    const { clock } = this.#options;
    const lease = this.#leases.get(id);
    if (lease === undefined || lease.replica.machine !== lease.machine || clock.monotonicMs() > lease.deadlineMs)
      return false;
    this.#stalled[isStalled ? 'add' : 'delete'](id);
    lease.timer?.cancel();
    lease.timer = clock.after(LEASE_MS, () => this.release(id));
    return true;
  }

  /** Runs `work` on the view and renews its lease. Resolves to null if the view is lost. */
  async read<R>(id: string, work: (view: T) => Promise<R>): Promise<R | null> {
    if (!this.renew(id)) return null;
    const { replica, view } = this.#leases.get(id)!;
    if (view === null) return null;
    return readState(this.#options.host, replica, () =>
      work(view).catch((error: unknown) => {
        if (this.#leases.has(id)) throw error;
        return null;
      }),
    );
  }

  /** Returns the open views with their ids, oldest first. */
  entries(): (readonly [string, T])[] {
    return [...this.#leases].flatMap(([id, { view }]) => (view === null ? [] : [[id, view] as const]));
  }

  isPinned(shard: GroupId): boolean {
    return [...this.#leases.values()].some(({ replica }) => replica.group === shard);
  }

  release(id: string): void {
    const lease = this.#leases.get(id);
    if (lease === undefined) return;
    this.#leases.delete(id);
    this.#stalled.delete(id);
    lease.timer?.cancel();
    close(lease.view);
  }

  /** Releases the views of one shard, or of all. */
  releaseAll(shard?: GroupId): void {
    for (const [id, { replica }] of this.#leases) if (shard === undefined || replica.group === shard) this.release(id);
  }
}

/** Ignores errors, because closing a view fails only if its engine is closed already. */
const close = (view: View | null): void => void view?.close().catch(() => undefined);
