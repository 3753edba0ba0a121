/**
 * The snapshots that this node has opened. It limits their number and lifetime, and keeps their views pinned. An id names
 * its node, so that any other node can ask it where the views are.
 *
 *   id := base64url(16 random bytes) base64url(node)
 */

import { every, type NodeId, type Timer } from '../../../raft/index.ts';
import { SNAPSHOT_LEVEL, SNAPSHOT_LIMITS } from '../../api/data/snapshots.ts';
import type { KeyRange, RequestContext, SnapshotRequest } from '../../api/index.ts';
import { UNLIMITED } from '../../api/limits/allowance.ts';
import { FairSet } from '../../api/limits/fair-set.ts';
import { type Failure, fail, ok, type Result } from '../../api/result.ts';
import { Deadline } from '../../cluster/rpc/deadline.ts';
import { Retry } from '../../cluster/rpc/retry.ts';
import type { RequestOf } from '../../cluster/rpc/typed-rpc.ts';
import { nameRange } from '../../storage/store/index.ts';
import { LIST_RETRY } from '../snapshot-reads/replica-reads.ts';
import type { SnapshotService } from '../snapshot-reads/snapshot-service.ts';
import { awaitBudget, leaseViews, SnapshotOpening, TOO_FREQUENT } from './snapshot-opening.ts';
import { TimeBudget } from './time-budget.ts';
import { type PinnedSnapshot, type SnapshotAction, type SnapshotPart, viewMethods } from './view-methods.ts';

const MAX_SNAPSHOTS = { perClient: 32, total: 256 } as const;
/** Plain clients seldom release a snapshot. At its limit, a client loses one that it has not used for this long. */
const REPLACEABLE_AFTER_MS = 1_000;
/** On all nodes together, one client's snapshots may take this share of the time, and delay writes for as long. */
const CLIENT_SHARE = 0.08;
/** What opening and releasing a snapshot costs the nodes, roughly. */
const OPENING_MS = 1;
const RENEWAL_MS = 5_000;
const RANDOM_CHARS = 22;

const EXPIRED =
  `it was released, was unused for ${SNAPSHOT_LIMITS.idleMs / 1000} s, is over ${SNAPSHOT_LIMITS.lifetimeMs / 60_000} ` +
  'minutes old, or gave way to newer ones, or its node has restarted';
const TOO_MANY = fail('overloaded', 'too many snapshots are in use on this node; release one, or retry later');

export const expiredError = (reason: string): Failure =>
  fail('snapshot_expired', `the snapshot has expired: ${reason}; start again with a new one`);

interface Entry {
  readonly id: string;
  readonly owner: string;
  isHeld: boolean;
  readonly openedMs: number;
  /** Infinite while the snapshot is being opened. */
  usedMs: number;
  snapshot: PinnedSnapshot | null;
}

export interface SnapshotTableOptions {
  readonly randomBytes: (length: number) => Buffer;
  /** False once a peer has been silent for a few seconds. */
  readonly responds: (node: NodeId) => boolean;
}

export class SnapshotTable {
  readonly #snapshots: SnapshotService;
  readonly #options: SnapshotTableOptions;
  readonly #byId = new Map<string, Entry>();
  /** Each client's entries, starting with the least recently used. */
  readonly #entries = new FairSet<Entry>();
  readonly #openings: TimeBudget;
  readonly #barriers: TimeBudget;
  #timer: Timer | null = null;

  constructor(snapshots: SnapshotService, options: SnapshotTableOptions) {
    const { clock, maps, rpc } = snapshots.options;
    this.#snapshots = snapshots;
    this.#options = options;
    const share = (): number => CLIENT_SHARE / (maps.map?.nodes.length ?? 1);
    this.#openings = new TimeBudget(clock, share);
    this.#barriers = new TimeBudget(clock, share);
    rpc.serve(viewMethods.use, (request) => this.#use(request));
  }

  get size(): number {
    return this.#entries.size;
  }

  /** See `SnapshotsService.open`. */
  async open({ ranges, owner, isHeld }: SnapshotRequest, context: RequestContext): Promise<Result<string>> {
    const { self, clock, maps } = this.#snapshots.options;
    const error = maps.requireLevel(SNAPSHOT_LEVEL, 'a snapshot');
    if (error !== null) return { ok: false, error };
    const { client } = context.allowance ?? UNLIMITED;
    const deadline = new Deadline(clock, context.timeoutMs, context.isCancelled);
    if (!this.#makeRoom(client) && !((await deadline.wait(REPLACEABLE_AFTER_MS)) && this.#makeRoom(client)))
      return TOO_MANY;
    const id = this.#options.randomBytes(16).toString('base64url') + Buffer.from(self).toString('base64url');
    const entry: Entry = {
      id,
      owner,
      isHeld,
      openedMs: clock.monotonicMs(),
      usedMs: Number.POSITIVE_INFINITY,
      snapshot: null,
    };
    this.#byId.set(id, entry);
    this.#entries.add(entry, client);
    this.#timer ??= every(clock, RENEWAL_MS, () => this.#renewViews());
    try {
      this.#openings.charge(client, OPENING_MS);
      if (!(await awaitBudget(this.#openings, client, deadline))) return TOO_FREQUENT;
      const opened = await new SnapshotOpening(this.#snapshots, ranges, context, deadline).run(id, this.#barriers);
      if (!opened.ok) return opened;
      entry.snapshot = opened.value;
      // It may have given way to another client's snapshot meanwhile.
      return this.#touch(entry) ? ok(id) : TOO_MANY;
    } finally {
      if (entry.snapshot === null || !this.#byId.has(id)) this.#remove(entry);
    }
  }

  /** Asks the node that has opened the snapshot for its views. */
  async find(id: string, action: SnapshotAction, context: RequestContext): Promise<Result<PinnedSnapshot>> {
    const { options } = this.#snapshots;
    const node = Buffer.from(id.slice(RANDOM_CHARS), 'base64url').toString();
    if (options.maps.map?.nodes.some(({ id }) => id === node) === false)
      return expiredError('its node is not in this cluster');
    const retry = new Retry(options, new Deadline(options.clock, context.timeoutMs, context.isCancelled), LIST_RETRY);
    do {
      const result = await retry.request(node, viewMethods.use, () => ({ kind: 'use', id, action }) as const);
      if (result.kind === 'reply')
        return typeof result.value === 'string' ? expiredError(result.value) : ok(result.value);
      if (!this.responds(node)) return expiredError(`${node}, which has opened it, does not respond`);
    } while (await retry.again());
    return fail('unavailable', `the node that has opened the snapshot did not respond within ${context.timeoutMs} ms`);
  }

  /** Returns the views from which to read a range of a snapshot. */
  async viewsOf(id: string, range: KeyRange, context: RequestContext): Promise<Result<readonly SnapshotPart[]>> {
    const found = await this.find(id, 'read', context);
    if (!found.ok) return found;
    // The views have other keys too, but those were not pinned at one instant.
    const { start, end } = nameRange(range);
    if (found.value.ranges.some((own) => start >= own.start && end <= own.end)) return ok(found.value.parts);
    return fail('invalid_argument', 'the keys are not within the range for which the snapshot was opened');
  }

  /** See `SnapshotsService.release`. */
  async release(id: string, owner: string, context: RequestContext): Promise<Result<unknown>> {
    const found = await this.find(id, { releasedBy: owner }, context);
    return !found.ok && found.error.code === 'snapshot_expired' ? ok(null) : found;
  }

  /** False if a snapshot that needs this node counts as lost. */
  responds(node: NodeId): boolean {
    return this.#options.responds(node);
  }

  close(): void {
    for (const entry of [...this.#entries]) this.#remove(entry);
  }

  #use({ id, action }: RequestOf<typeof viewMethods.use>): PinnedSnapshot | string {
    const entry = this.#byId.get(id);
    if (entry === undefined || entry.snapshot === null || this.#hasExpired(entry)) return EXPIRED;
    entry.isHeld ||= action === 'renew';
    if (typeof action === 'string') this.#touch(entry);
    else if (action.releasedBy === entry.owner) this.#remove(entry);
    return entry.snapshot;
  }

  /** Records a use. Returns false if the entry has been removed. */
  #touch(entry: Entry): boolean {
    const client = this.#entries.clientOf(entry);
    if (client === undefined) return false;
    entry.usedMs = this.#snapshots.options.clock.monotonicMs();
    this.#entries.add(entry, client);
    return true;
  }

  /** Returns false if the client cannot have another snapshot now. */
  #makeRoom(client: string): boolean {
    const entries = this.#entries;
    const isAtOwnLimit = entries.countOf(client) >= MAX_SNAPSHOTS.perClient;
    if (!isAtOwnLimit && entries.size < MAX_SNAPSHOTS.total) return true;
    const idleSinceMs = this.#snapshots.options.clock.monotonicMs() - REPLACEABLE_AFTER_MS;
    const idle = [...entries].filter(
      (entry) => entry.usedMs <= idleSinceMs && (!isAtOwnLimit || entries.clientOf(entry) === client),
    );
    const unheld = idle.find(({ isHeld }) => !isHeld);
    // While a list's snapshot will soon be idle, the client waits for that one.
    const hasUnheld = [...entries].some((entry) => !entry.isHeld && entries.clientOf(entry) === client);
    const victim =
      (isAtOwnLimit ? undefined : entries.victimFor(client)) ?? unheld ?? (hasUnheld ? undefined : idle[0]);
    if (victim !== undefined) this.#remove(victim);
    return victim !== undefined;
  }

  #hasExpired({ openedMs, usedMs }: Entry): boolean {
    const nowMs = this.#snapshots.options.clock.monotonicMs();
    return nowMs - usedMs > SNAPSHOT_LIMITS.idleMs || nowMs - openedMs > SNAPSHOT_LIMITS.lifetimeMs;
  }

  #renewViews(): void {
    for (const entry of [...this.#entries]) if (this.#hasExpired(entry)) this.#remove(entry);
    const parts = [...this.#entries].flatMap(({ snapshot }) => snapshot?.parts ?? []);
    leaseViews(this.#snapshots.options, parts, true);
  }

  #remove(entry: Entry): void {
    this.#byId.delete(entry.id);
    this.#entries.delete(entry);
    leaseViews(this.#snapshots.options, entry.snapshot?.parts ?? [], false);
    if (this.#entries.size > 0) return;
    this.#timer?.cancel();
    this.#timer = null;
  }
}
