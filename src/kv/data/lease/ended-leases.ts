/**
 * Deletes the keys and releases the locks of leases that have ended. Normally one transaction does both. If a shard of
 * the lease is unavailable, the keys must wait, because they vanish together. The locks must not: an ended lease would
 * keep them, or be granted more, while live leases wait. See docs/design/leases.md.
 */
import { decodeMembers, encodeMembers, leaseKey, membersKey } from '../../api/format/lease-codec.js';
import type { LeaseMember, RequestContext, TxnOp } from '../../api/index.js';
import { MAX_NARROW_TXN_KEYS } from '../../api/limits/cluster-limits.js';
import { ok, type Result } from '../../api/result.js';
import type { Components } from '../../cluster/replica/components.js';
import { withTimeout } from '../../cluster/rpc/waiting.js';
import {
  background,
  EMPTY_PUT,
  forEachLimited,
  observingSession,
  StoreCalls,
  type StoreOptions,
  UNCONDITIONAL,
} from './store-calls.js';

const CHUNK_KEYS = MAX_NARROW_TXN_KEYS / 2;
const TIMEOUT_MS = 5_000;
/** How long the locks wait for a transaction that is stuck although its shards respond, as behind a locked key. */
const TOGETHER_MS = 1_000;
const CONCURRENT_RELEASES = 64;

export type EndedLeasesOptions = StoreOptions & Components<'outages'>;

/** The session positions from which replicas show the lease as gone, or null if some of it is left. */
type Cleanup = ReadonlySet<string> | null;

const releaseOf = (lease: string, member: LeaseMember) =>
  ({ ...UNCONDITIONAL, kind: 'release_key', lease, ...member }) as const;

export class EndedLeases {
  readonly #options: EndedLeasesOptions;
  readonly #running = new Map<string, Promise<Cleanup>>();

  constructor(options: EndedLeasesOptions) {
    this.#options = options;
  }

  /** The calls of `cleanUp` in progress, by lease. */
  get running(): ReadonlyMap<string, unknown> {
    return this.#running;
  }

  /**
   * Removes as much of an ended lease as the available shards allow, or joins the attempt that is running. Resolves to
   * true if nothing is left. The attempt has its own timeout, because other leases may be waiting for the locks.
   * @param context the request that is charged for the work, and whose session is to include it
   */
  async cleanUp(lease: string, context?: RequestContext): Promise<boolean> {
    const attempt =
      this.#running.get(lease) ?? this.#attempt(lease, context).finally(() => this.#running.delete(lease));
    this.#running.set(lease, attempt);
    const positions = await attempt;
    for (const position of positions ?? []) context?.session?.observe(position);
    return positions !== null;
  }

  async #attempt(lease: string, { span, allowance }: Partial<RequestContext> = {}): Promise<Cleanup> {
    const positions = new Set<string>();
    const session = observingSession((position) => positions.add(position));
    const calls = new StoreCalls(this.#options, { ...background(TIMEOUT_MS), session, span, allowance });
    return (await this.#remove(calls, lease)) ? positions : null;
  }

  async #remove(calls: StoreCalls, lease: string): Promise<boolean> {
    const found = await finalMembers(calls, lease);
    if (!found.ok || found.value === null) return found.ok;
    const members = found.value;
    // A transaction that waits for an unavailable shard keeps its other keys locked, so that nobody could release them.
    const available = await this.#onAvailableShards(lease, members);
    const deletion = available.length === members.length ? deleteAll(calls, lease, members) : null;
    if (deletion && (await withTimeout(this.#options.clock, deletion, TOGETHER_MS, null))?.ok) return true;
    await releaseLocks(calls, lease, members, available);
    return (await deletion)?.ok === true;
  }

  async #onAvailableShards(lease: string, members: readonly LeaseMember[]): Promise<LeaseMember[]> {
    const { shardOf, outages } = this.#options;
    const home = shardOf(membersKey(lease));
    const shards = members.map(({ key }) => shardOf(key));
    const responds = await Promise.all(shards.map((shard) => !shard || shard === home || outages.responds(shard)));
    return members.filter((_, i) => responds[i]);
  }

  /** Releases one lock if its holder has ended. Has no effect if that cannot be determined in time. */
  async releaseIfEnded(name: Buffer, lease: string, calls: StoreCalls): Promise<void> {
    // The members would tell as well, but a read of them waits for every transaction that attaches a key.
    const head = await calls.get(leaseKey(lease));
    const members = head.ok && head.value === null ? await finalMembers(calls, lease) : null;
    const lock = members?.ok && members.value?.find(({ key, isLock }) => isLock && key.equals(name));
    if (lock) await calls.execute(releaseOf(lease, lock), { isRepeatable: true });
  }
}

/** The value is null unless the lease has ended and still has its members. */
async function finalMembers(calls: StoreCalls, lease: string): Promise<Result<LeaseMember[] | null>> {
  const list = await calls.get(membersKey(lease));
  if (!list.ok) return list;
  return ok(list.value === null || list.value.expiresInMs === null ? null : decodeMembers(list.value.value));
}

/** Releases the locks among `available` one by one, and removes them from the members, so that retries skip them. */
async function releaseLocks(
  calls: StoreCalls,
  lease: string,
  members: readonly LeaseMember[],
  available: readonly LeaseMember[],
): Promise<void> {
  const left = new Set(members);
  const locks = available.filter(({ isLock }) => isLock);
  await forEachLimited(locks, CONCURRENT_RELEASES, async (lock) => {
    const outcome = await calls.execute(releaseOf(lease, lock), { isRepeatable: true });
    if (outcome.kind !== 'failed') left.delete(lock);
  });
  if (left.size === members.length) return;
  const put = {
    ...EMPTY_PUT,
    key: membersKey(lease),
    value: encodeMembers(left),
    ttlMs: 0,
    keepsExpiry: true,
  } as const;
  await calls.execute({ ...put, condition: { kind: 'exists' } }, { isRepeatable: true });
}

/** Deletes the keys, releases the locks and forgets the lease, all in one transaction. */
async function deleteAll(calls: StoreCalls, lease: string, members: readonly LeaseMember[]): Promise<Result<null>> {
  const success: TxnOp[] = members.map((member) => releaseOf(lease, member));
  success.push({ ...UNCONDITIONAL, kind: 'delete', key: membersKey(lease) });
  const limitsStoredBytes = success.length > MAX_NARROW_TXN_KEYS;
  const outcome = await calls.transact({ success, limitsStoredBytes }, { isRepeatable: true });
  if (outcome.kind !== 'failed') return ok(null);
  return outcome.error.code === 'value_too_large' ? inChunks(calls, success) : { ok: false, error: outcome.error };
}

/** Deletes keys in several transactions, if their values are too large for one. Safe to repeat after a failure. */
async function inChunks(calls: StoreCalls, ops: readonly TxnOp[]): Promise<Result<null>> {
  for (let i = 0; i < ops.length; i += CHUNK_KEYS) {
    const outcome = await calls.transact({ success: ops.slice(i, i + CHUNK_KEYS) }, { isRepeatable: true });
    if (outcome.kind === 'failed') return { ok: false, error: outcome.error };
  }
  return ok(null);
}
