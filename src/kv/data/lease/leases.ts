/** Grants, renews and ends leases. Any node can do so, through its router. See docs/design/leases.md. */

import { type GrantRequest, leaseIdOf, leaseNotFound, leaseTtlMs, newLeaseId } from '../../api/data/leases.ts';
import { decodeMembers, leaseKey, membersKey } from '../../api/format/lease-codec.ts';
import type { Compare, LeaseMember, LeaseState, RequestContext, TxnOp } from '../../api/index.ts';
import { type Failure, fail, ok, type Result } from '../../api/result.ts';
import { mayHaveApplied, type WriteAudit } from '../../auth/write-audit.ts';
import type { Components } from '../../cluster/components.ts';
import { withTimeout } from '../../cluster/rpc/waiting.ts';
import type { EndedLeases, Releases } from './ended-leases.ts';
import { filterMembers, namesLease } from './members.ts';
import { EMPTY_PUT, StoreCalls, type StoreOptions, UNCONDITIONAL } from './store-calls.ts';

/** How long the node that has ended a lease has to delete its keys, before the leader of the lease's shard tries too. */
const TAKE_OVER_MS = 1_000;
/** Ids are drawn until one hashes to the wanted shard. After this many, any shard will do, which is only slower. */
const MAX_ID_DRAWS = 1_024;
const RETRY_MS = 100;

export const notFound = (lease: string): Failure => ({ ok: false, error: leaseNotFound(leaseIdOf(lease)) });

interface LeasesOptions extends StoreOptions, Components<'maps' | 'outages'> {
  readonly endedLeases: EndedLeases;
  readonly audit: WriteAudit;
}

export class Leases {
  /** Counts the leases that this node has ended, by cause. */
  readonly ended = { expired: 0, revoked: 0 };
  readonly #options: LeasesOptions;

  constructor(options: LeasesOptions) {
    this.#options = options;
  }

  grant(request: GrantRequest, context: RequestContext): Promise<Result<string>> {
    return this.#grant(request, new StoreCalls(this.#options, context));
  }

  async #grant(request: GrantRequest, calls: StoreCalls): Promise<Result<string>> {
    const { ttlMs, scope, near } = request;
    const { outages, shardOf } = this.#options;
    // A lease on another shard makes its keys depend on two shards for its whole life, so check the outage first.
    if (near !== undefined && this.#shouldAvoid(near)) await outages.refresh(shardOf(near)!);
    const id = this.#newId(request);
    const success = [
      { ...EMPTY_PUT, key: leaseKey(id + scope), ttlMs },
      { ...EMPTY_PUT, key: membersKey(id + scope), ttlMs: 0 },
    ];
    // If the id's shard turns out to be lost, start over with another id.
    const shouldRedraw = (): boolean => this.#shouldAvoid(leaseKey(id + scope));
    const isCancelled = (): boolean => calls.context.isCancelled?.() === true || shouldRedraw();
    // Without the idempotency key, a delayed attempt could bring back the lease after it has been revoked.
    const outcome = await calls.transact({ success, idempotency: calls.newIdempotency() }, { isCancelled });
    if (outcome.kind !== 'failed') return ok(id);
    if (shouldRedraw() && (await calls.deadline.wait(1))) return this.#grant(request, calls);
    // Report a definite failure: the client never learns the id, so a lease that was granted after all expires unused.
    if (outcome.error.code === 'outcome_unknown') return fail('unavailable', 'the lease was not granted in time');
    return { ok: false, error: outcome.error };
  }

  #newId({ ttlMs, scope, near }: GrantRequest): string {
    const { shardOf } = this.#options;
    const shard = near === undefined || this.#shouldAvoid(near) ? null : shardOf(near);
    for (let draws = 1; ; draws++) {
      const id = newLeaseId(ttlMs, this.#options.randomBytes(16).toString('hex'));
      const key = leaseKey(id + scope);
      if (draws === MAX_ID_DRAWS || (shard === null ? !this.#shouldAvoid(key) : shardOf(key) === shard)) return id;
    }
  }

  /** True if the key's shard seems lost, and another shard could take a lease. */
  #shouldAvoid(key: Buffer): boolean {
    const { shardOf, outages, maps } = this.#options;
    const shard = shardOf(key);
    if (shard === null || !outages.isSuspect(shard)) return false;
    return maps.map!.shards.some(({ id, slots }) => slots.length > 0 && !outages.isSuspect(id));
  }

  async renew(lease: string, context: RequestContext): Promise<Result<null>> {
    const touch = { ...UNCONDITIONAL, kind: 'touch', key: leaseKey(lease), ttlMs: leaseTtlMs(lease) } as const;
    const outcome = await new StoreCalls(this.#options, context).execute(touch, { isRepeatable: true });
    if (outcome.kind === 'failed') return { ok: false, error: outcome.error };
    return outcome.kind === 'touched' ? ok(null) : notFound(lease);
  }

  async describe(lease: string, context: RequestContext): Promise<Result<LeaseState>> {
    const calls = new StoreCalls(this.#options, context);
    const list = await calls.get(membersKey(lease));
    if (!list.ok) return list;
    if (list.value === null) return notFound(lease);
    const used = await filterMembers(calls, decodeMembers(list.value.value), ({ key }) =>
      namesLease(calls, key, lease),
    );
    if (!used.ok) return used;
    // Read the lease last. If it is still live, its end cannot have deleted any of the keys that were read above.
    const head = await calls.get(leaseKey(lease));
    if (!head.ok) return head;
    if (head.value === null) return notFound(lease);
    return ok({ expiresInMs: head.value.expiresInMs!, keys: used.value.map(({ key }) => key).sort(Buffer.compare) });
  }

  async revoke(lease: string, context: RequestContext): Promise<Result<null>> {
    const calls = new StoreCalls(this.#options, context);
    const releases: Releases = new Map();
    if (!this.#options.audit.isOn) return this.#revoke(lease, calls, releases);
    // Once the lease has ended, another node may delete its keys and the list of them, or the request may time out
    // first. So read the list beforehand, and record the keys whose fate this node does not learn as unknown.
    const list = await calls.get(membersKey(lease));
    if (!list.ok) return list;
    const result = await this.#revoke(lease, calls, releases);
    if (result.ok || mayHaveApplied(result.error))
      this.#audit(context, list.value === null ? [] : decodeMembers(list.value.value), releases);
    return result;
  }

  #audit(context: RequestContext, members: readonly LeaseMember[], releases: Releases): void {
    const record = ({ key, isLock }: LeaseMember, revision: number | null): void =>
      this.#options.audit.record(context, isLock ? 'unlock' : 'delete', key, revision);
    for (const { member, revision } of releases.values()) if (revision !== null) record(member, revision);
    for (const member of members) if (!releases.has(member.key.toString('latin1'))) record(member, null);
  }

  async #revoke(lease: string, calls: StoreCalls, releases: Releases): Promise<Result<null>> {
    // With the idempotency key, a retry learns that the lease existed even if its keys have been deleted since.
    const outcome = await calls.transact({
      compare: [{ key: leaseKey(lease), exists: true }],
      success: endingOps(lease),
      failure: [{ ...UNCONDITIONAL, kind: 'touch', key: membersKey(lease), ttlMs: TAKE_OVER_MS }],
      idempotency: calls.newIdempotency(),
    });
    if (outcome.kind === 'failed') return { ok: false, error: outcome.error };
    if (outcome.results.at(-1)!.kind === 'missing') return notFound(lease);
    if (outcome.succeeded) this.ended.revoked++;
    const { clock, endedLeases } = this.#options;
    do {
      const cleanup = endedLeases.cleanUp(lease, calls.context, releases);
      if (await withTimeout(clock, cleanup, calls.deadline.remainingMs, false)) return ok(null);
    } while (await calls.deadline.wait(RETRY_MS));
    // Every other error promises that the request had no effect.
    return fail(
      'outcome_unknown',
      'the lease has ended, and its keys will be deleted once all their shards are available',
    );
  }

  /**
   * Ends a lease unless it has been renewed since it had `revision`, and resolves to true if it has ended it. The
   * request is not forwarded: a new leader must decide for itself, and give the holder time to renew after the
   * election.
   */
  async expire(lease: string, revision: number, calls: StoreCalls): Promise<boolean> {
    const compare: Compare[] = [{ key: leaseKey(lease), revision }];
    const outcome = await calls.transact(
      { compare, success: endingOps(lease) },
      { noForward: true, staysInWorker: true },
    );
    const hasEnded = outcome.kind === 'transacted' && outcome.succeeded;
    if (hasEnded) this.ended.expired++;
    return hasEnded;
  }
}

/** The operations that end a lease, both in one slot. Later renewals and attachments fail, so its members are final. */
const endingOps = (lease: string): TxnOp[] => [
  { ...UNCONDITIONAL, kind: 'delete', key: leaseKey(lease) },
  { ...UNCONDITIONAL, kind: 'touch', key: membersKey(lease), ttlMs: TAKE_OVER_MS },
];
