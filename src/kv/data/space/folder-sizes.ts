/** Adds up the shards' keys and bytes by folder, for `quorate du`. Each slot counts once, even while slots move. */
import * as z from 'zod';
import { type GroupId, readBarrier } from '../../../raft/index.ts';
import { ALL_SLOTS, intersectSlots, type SlotRanges, subtractSlots } from '../../../shardctrl/index.ts';
import { boundedRange, slotOfRange } from '../../api/data/key-range.ts';
import { fail, ok, type Result } from '../../api/result.ts';
import { slots } from '../../cluster/replica/shard-methods.ts';
import { readState } from '../../cluster/replica/state-access.ts';
import { Deadline } from '../../cluster/rpc/deadline.ts';
import { Retry, type RetryPolicy } from '../../cluster/rpc/retry.ts';
import { Semaphore } from '../../cluster/rpc/semaphore.ts';
import { defineMethod, Method, type RequestOf } from '../../cluster/rpc/typed-rpc.ts';
import type { FolderSize } from '../../storage/store/index.ts';
import { LIST_RETRY, readShard, unavailableError } from '../snapshot-reads/replica-reads.ts';
import type { SnapshotOptions } from '../snapshot-reads/snapshot-service.ts';

/** How long a shard works on an estimate or a page. */
const BUDGET_MS = 700;
/** A busy node can take many times the budget, and a second attempt would only add to its work. */
const RETRY: RetryPolicy = { ...LIST_RETRY, attemptMs: () => 30_000 };
/** Beyond this many unfinished folders, the shards that are ahead wait for the one that is furthest behind. */
const MAX_OPEN_FOLDERS = 100_000;

const buffer = z.custom<Buffer>(Buffer.isBuffer);
const sizesMethod = defineMethod(
  Method.FolderSizes,
  z.object({
    shard: z.number(),
    prefix: buffer,
    delimiter: buffer,
    depth: z.number(),
    slots,
    start: z.string().nullable(),
    timeoutMs: z.number(),
  }),
  z
    .object({
      served: slots,
      folders: z.array(z.object({ name: z.string(), keys: z.number(), bytes: z.number() })),
      isExact: z.boolean(),
      next: z.string().nullable(),
    })
    .nullable(),
);

interface Query {
  readonly prefix: Buffer;
  readonly delimiter: Buffer;
  readonly depth: number;
  readonly limit: number;
  readonly exact: boolean;
}

interface Sizes {
  readonly total: FolderSize;
  /** Largest first. */
  readonly folders: readonly FolderSize[];
  readonly isExact: boolean;
  readonly hasMore: boolean;
}

/** @param client requests of different clients take turns */
export type FolderSizes = (query: Query, client: string, deadline: Deadline) => Promise<Result<Sizes>>;

/** Slots whose keys from `start` on have not been counted. See `SizesRequest`. */
interface Part {
  readonly slots: SlotRanges;
  readonly start: string | null;
}

const largestFirst = (a: FolderSize, b: FolderSize): number => b.bytes - a.bytes || (a.name < b.name ? -1 : 1);

class Measurement {
  readonly #options: SnapshotOptions;
  readonly #query: Query;
  readonly #deadline: Deadline;
  readonly #timeoutMs: number;
  readonly #total: FolderSize = { name: '', keys: 0, bytes: 0 };
  readonly #folders = new Map<string, FolderSize>();
  #isExact = true;
  #hasMore = false;
  #failedShards: GroupId[] = [];

  constructor(options: SnapshotOptions, query: Query, deadline: Deadline) {
    this.#options = options;
    this.#query = query;
    this.#deadline = deadline;
    this.#timeoutMs = Math.round(deadline.remainingMs);
  }

  async run(): Promise<Result<Sizes>> {
    const { prefix, exact } = this.#query;
    const slot = slotOfRange(boundedRange({ prefix }));
    let parts: Part[] = [{ slots: slot === null ? ALL_SLOTS : [[slot, slot]], start: exact ? '' : null }];
    const retry = new Retry(this.#options, this.#deadline, RETRY);
    for (;;) {
      const isCrowded = this.#folders.size > MAX_OPEN_FOLDERS;
      this.#failedShards = [];
      const rests = await Promise.all(
        parts.map(async (part, i) => (isCrowded && i > 0 ? [part] : this.#read(part, retry))),
      );
      parts = rests.flat().sort((a, b) => ((a.start ?? '') < (b.start ?? '') ? -1 : 1));
      this.#dropSmallFolders(parts[0]);
      if (parts.length === 0) break;
      const hasTime = this.#failedShards.length === 0 ? !this.#deadline.isExpired() : await retry.again();
      if (!hasTime) return this.#timedOut();
    }
    const folders = [...this.#folders.values()].sort(largestFirst);
    return ok({ total: this.#total, folders, isExact: this.#isExact, hasMore: this.#hasMore });
  }

  /** Asks the owners of the part once, and returns what is left of it. */
  async #read(part: Part, retry: Retry): Promise<Part[]> {
    const { prefix, delimiter, depth } = this.#query;
    const rest: Part[] = [];
    let missing = part.slots;
    await Promise.all(
      this.#options.maps.map!.shards.map(async ({ id: shard, slots: owned }) => {
        const asked = intersectSlots(owned, part.slots);
        if (asked.length === 0) return;
        const request = { shard, prefix, delimiter, depth, slots: asked, start: part.start };
        const sizes = await this.#ask(request, retry);
        if (subtractSlots(asked, sizes?.served ?? []).length > 0) this.#failedShards.push(shard);
        if (sizes === null || sizes.served.length === 0) return;
        missing = subtractSlots(missing, sizes.served);
        if (sizes.next !== null) rest.push({ slots: sizes.served, start: sizes.next });
        this.#isExact &&= sizes.isExact;
        for (const { name, keys, bytes } of sizes.folders) {
          const sum = name === '' ? this.#total : this.#folders.getOrInsert(name, { name, keys: 0, bytes: 0 });
          sum.keys += keys;
          sum.bytes += bytes;
        }
      }),
    );
    return missing.length === 0 ? rest : [...rest, { slots: missing, start: part.start }];
  }

  /** Tries the leader first, which spreads the work of all shards over the nodes. */
  async #ask(request: Omit<RequestOf<typeof sizesMethod>, 'timeoutMs'>, retry: Retry) {
    const leader = retry.attempt === 1 ? this.#options.leaders.leaderOf(request.shard) : null;
    if (leader === null) return readShard(this.#options, { retry, deadline: this.#deadline }, sizesMethod, request);
    const result = await retry.request(leader, sizesMethod, (timeoutMs) => ({ ...request, timeoutMs }));
    return result.kind === 'reply' ? result.value : null;
  }

  /** Keeps only the largest of the folders that have been counted in all slots, so that memory stays bounded. */
  #dropSmallFolders(firstUnread: Part | undefined): void {
    const start = firstUnread?.start ?? '';
    const isFinal = ({ name }: FolderSize): boolean =>
      firstUnread === undefined || (name < start && !start.startsWith(name));
    const dropped = [...this.#folders.values().filter(isFinal)].sort(largestFirst).slice(this.#query.limit);
    for (const { name } of dropped) this.#folders.delete(name);
    this.#hasMore ||= dropped.length > 0;
  }

  #timedOut(): Result<never> {
    const error = unavailableError(this.#options, this.#failedShards, this.#timeoutMs);
    if (error !== null && (error.code === 'no_leader' || !this.#query.exact)) return { ok: false, error };
    return fail(
      'unavailable',
      'the keys could not all be read in time: use a longer timeout or prefix, or an estimate',
    );
  }
}

/** Serves the sizes of this node's replicas, and returns the function that measures the whole cluster. */
export function serveFolderSizes(options: SnapshotOptions): FolderSizes {
  const { clock, host, leaders, rpc } = options;
  rpc.serve(sizesMethod, async ({ shard, timeoutMs, ...request }) => {
    const limits = {
      budget: new Deadline(clock, Math.min(BUDGET_MS, timeoutMs / 2)),
      extension: new Deadline(clock, timeoutMs / 2),
      deadline: new Deadline(clock, timeoutMs),
    };
    const replica = leaders.localReplica(shard);
    if (replica === undefined || !(await readBarrier(replica, clock, timeoutMs))) return null;
    return readState(host, replica, (machine) => machine.folderSizes(request, (until) => !limits[until].isExpired()));
  });
  // A measurement uses all the time that it gets, so concurrent ones would only make each other less accurate. An exact
  // one takes long, and must not hold up the estimates.
  const turns = [false, true].map(() => new Semaphore(1, { usesTimers: true }));
  return async (query, client, deadline) =>
    (await turns[Number(query.exact)]!.run(client, deadline, () => new Measurement(options, query, deadline).run())) ??
    fail('overloaded', 'this node is measuring other prefixes');
}
