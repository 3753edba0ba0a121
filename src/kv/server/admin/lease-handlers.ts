/** Lists and ends the leases of all tokens. The records of leases are adjacent keys, in the order of their ids. */
import type { leaseAdminRoutes } from '../../api/admin/leases.ts';
import { LIST_KEYS, prefixSuccessor } from '../../api/data/key-range.ts';
import { LEASE_ID_DIGITS, leaseIdOf, leaseTtlMs } from '../../api/data/leases.ts';
import { subjectOf } from '../../api/data/reserved-keys.ts';
import { leaseKey } from '../../api/format/lease-codec.ts';
import type { Handlers, ListOutcome } from '../../api/index.ts';
import { fail, ok } from '../../api/result.ts';
import { formatDuration } from '../../api/text/duration.ts';
import { Deadline } from '../../cluster/rpc/deadline.ts';
import { background } from '../../data/lease/store-calls.ts';
import type { AdminContext } from './admin-context.ts';

const PAGE = { ...LIST_KEYS, limit: 1_000 };

const nameOf = (key: Buffer): string => subjectOf(key).toString();

export function leaseHandlers({ kv, clock, outages }: AdminContext): Handlers<typeof leaseAdminRoutes> {
  const list = (from: string, prefix: string, timeoutMs: number, skippedShards: number[] = []): Promise<ListOutcome> =>
    kv.list(
      { ...PAGE, skippedShards, start: leaseKey(from), end: prefixSuccessor(leaseKey(prefix)) },
      background(timeoutMs),
    );
  return {
    async leases({ from = '' }, timeoutMs) {
      const page = await list(from, '', timeoutMs);
      if (page.kind === 'failed') return { ok: false, error: page.error };
      const leases = page.items.map(({ key, expiresInMs }) => {
        const name = nameOf(key);
        const id = leaseIdOf(name);
        const token = name.slice(id.length).trim() || null;
        return { id, ttl: formatDuration(leaseTtlMs(id)), expires_in: Math.ceil(expiresInMs!), token };
      });
      return ok({ leases, ...(page.next !== null && { next: nameOf(page.next).slice(0, LEASE_ID_DIGITS) }) });
    },

    async endLease({ id }, timeoutMs, _principal, _isCancelled, caller) {
      const deadline = new Deadline(clock, timeoutMs);
      // A lease's shard depends on its token, which the id does not reveal, so every shard must be searched. This is how
      // an operator breaks a lock, which must work while an unrelated shard is lost. So search the other shards first.
      const { lost } = outages;
      let page = await list(id, id, timeoutMs, lost);
      if (lost.length > 0 && page.kind === 'page' && page.items.length === 0)
        page = await list(id, id, deadline.limit(timeoutMs));
      if (page.kind === 'failed') return { ok: false, error: page.error };
      const [found] = page.items;
      if (found === undefined) return fail('not_found', `there is no lease ${id}`);
      const context = { ...background(deadline.limit(timeoutMs)), mayApplyLate: false, caller };
      const ended = await kv.leases.revoke(nameOf(found.key), context);
      return ended.ok ? ok({ id, deleted: true }) : ended;
    },
  };
}
