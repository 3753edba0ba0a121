/**
 * Deletes the keys and releases the locks of leases that have ended. Normally one transaction does both. If a shard of
 * the lease is unavailable, the keys must wait, because they vanish together. The locks must not: an ended lease would
 * keep them, or be granted more, while live leases wait. See docs/design/leases.md.
 */
import { decodeMembers, encodeMembers, leaseKey, membersKey } from '../../api/format/lease-codec.ts';
import type { KvOutcome, LeaseMember, RequestContext, TxnOp } from '../../api/index.ts';
import { MAX_NARROW_TXN_KEYS } from '../../api/limits/cluster-limits.ts';
import { ok, type Result } from '../../api/result.ts';
import type { Components } from '../../cluster/components.ts';
import { withTimeout } from '../../cluster/rpc/waiting.ts';
import {
  background,
  EMPTY_PUT,
  forEachLimited,
  observingSession,
  StoreCalls,
  type StoreOptions,
  UNCONDITIONAL,
} from './store-calls.ts';

const CHUNK_KEYS = MAX_NARROW_TXN_KEYS / 2;
const TIMEOUT_MS = 5_000;
/** How long the locks wait for a transaction that is stuck although its shards respond, as behind a locked key. */
const TOGETHER_MS = 1_000;
const CONCURRENT_RELEASES = 64;

export type EndedLeasesOptions = StoreOptions & Components<'outages'>;

/**
 * What has certainly become of a lease's members, by key. `revision` is that of the deletion, or null if the key no longer
 * belonged to the lease.
 */
export type Releases = Map<string, { readonly member: LeaseMember; readonly revision: number | null }>;

interface Cleanup {
  /** The session positions from which replicas show the lease as gone, or null if some of it is left. */
  readonly positions: ReadonlySet<string> | null;
  readonly releases: Releases;
}

/** @param isFirst no other attempt has released the member. Otherwise, a missing key may be that attempt's work. */
function noteRelease(releases: Releases, member: LeaseMember, outcome: KvOutcome, isFirst: boolean): void {
  const revision = outcome.kind === 'deleted' ? outcome.revision : null;
  if (revision !== null || isFirst) addRelease(releases, { member, revision });
}

function addRelease(releases: Releases, release: { member: LeaseMember; revision: number | null }): void {
  const name = release.member.key.toString('latin1');
  if (release.revision !== null || !releases.has(name)) releases.set(name, release);
}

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
   * @param releases receives what the attempt has done
   */
  async cleanUp(lease: string, context?: RequestContext, releases?: Releases): Promise<boolean> {
    const attempt =
      this.#running.get(lease) ?? this.#attempt(lease, context).finally(() => this.#running.delete(lease));
    this.#running.set(lease, attempt);
    const { positions, releases: done } = await attempt;
    if (releases !== undefined) for (const release of done.values()) addRelease(releases, release);
    for (const position of positions ?? []) context?.session?.observe(position);
    return positions !== null;
  }

  async #attempt(lease: string, { span, allowance }: Partial<RequestContext> = {}): Promise<Cleanup> {
    const positions = new Set<string>();
    const session = observingSession((position) => positions.add(position));
    const calls = new StoreCalls(this.#options, { ...background(TIMEOUT_MS), session, span, allowance });
    const releases: Releases = new Map();
    return { positions: (await this.#remove(calls, lease, releases)) ? positions : null, releases };
  }

  async #remove(calls: StoreCalls, lease: string, releases: Releases): Promise<boolean> {
    const found = await finalMembers(calls, lease);
    if (!found.ok || found.value === null) return found.ok;
    const members = found.value;
    // A transaction that waits for an unavailable shard keeps its other keys locked, so that nobody could release them.
    const available = await this.#onAvailableShards(lease, members);
    const deletion = available.length === members.length ? deleteAll(calls, lease, members, releases) : null;
    if (deletion && (await withTimeout(this.#options.clock, deletion, TOGETHER_MS, null))?.ok) return true;
    await releaseLocks(calls, lease, members, available, releases);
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
  releases: Releases,
): Promise<void> {
  const left = new Set(members);
  const locks = available.filter(({ isLock }) => isLock);
  await forEachLimited(locks, CONCURRENT_RELEASES, async (lock) => {
    const outcome = await calls.execute(releaseOf(lease, lock), { isRepeatable: true });
    noteRelease(releases, lock, outcome, false);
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
async function deleteAll(
  calls: StoreCalls,
  lease: string,
  members: readonly LeaseMember[],
  releases: Releases,
): Promise<Result<null>> {
  const ops: TxnOp[] = members.map((member) => releaseOf(lease, member));
  ops.push({ ...UNCONDITIONAL, kind: 'delete', key: membersKey(lease) });
  async function run(from: number, count: number): Promise<Result<null>> {
    const success = ops.slice(from, from + count);
    const limitsStoredBytes = success.length > MAX_NARROW_TXN_KEYS;
    const outcome = await calls.transact({ success, limitsStoredBytes }, { isRepeatable: true });
    if (outcome.kind === 'failed') return { ok: false, error: outcome.error };
    const isFirst = count === ops.length && outcome.results.at(-1)!.kind === 'deleted';
    for (const [i, member] of members.slice(from, from + count).entries())
      noteRelease(releases, member, outcome.results[i]!, isFirst);
    return ok(null);
  }
  const whole = await run(0, ops.length);
  if (whole.ok || whole.error.code !== 'value_too_large') return whole;
  // The values are too large for one transaction. Deleting them in several is safe to repeat after a failure.
  for (let from = 0; from < ops.length; from += CHUNK_KEYS) {
    const chunk = await run(from, CHUNK_KEYS);
    if (!chunk.ok) return chunk;
  }
  return ok(null);
}
