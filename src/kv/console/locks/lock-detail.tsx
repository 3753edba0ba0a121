/** One lock: its holder, that holder's lease, and the number of its waiters. */
import { useEffect, useState } from 'preact/hooks';
import { leaseTtlMs } from '../../api/data/leases.ts';
import { countText, durationText, UNKNOWN } from '../lib/format.ts';
import { nameText, parseKey } from '../lib/key-text.ts';
import { useQuery } from '../lib/query.ts';
import { href } from '../lib/route.ts';
import { useSession } from '../lib/session.ts';
import { Card, Facts } from '../ui/layout.tsx';
import { Loaded, Notice } from '../ui/states.tsx';

export const Holder = ({ text }: { text: string }) =>
  text ? nameText(text) : <span class="muted">No description</span>;

interface LockDetailProps {
  name: string;
  /** Shows nothing unless the lock or a key with its name exists. */
  onlyIfTaken: boolean;
  /** Called when the lock turns out to be free. */
  onFree(): void;
}

export function LockDetail({ name, onlyIfTaken, onFree }: LockDetailProps) {
  const { client, admin } = useSession();
  const query = useQuery(async (options) => {
    const key = parseKey(name);
    const [lock, stored] = await Promise.all([client.inspectLock(key, options), client.get(key, options)]);
    // The lock can change hands between the two reads. The key then has the lease of another holder.
    const lease = stored?.revision === lock?.token?.toString() ? stored?.lease : undefined;
    return lock && { ...lock, lease, seenAtMs: Date.now() };
  });
  const free = query.data === null;
  useEffect(() => {
    if (free) onFree();
  }, [free]);
  if (onlyIfTaken && !query.data && !query.error) return null;
  return (
    <Card title={name} reveal actions={query.data && <a href={href('keys', { key: name })}>Open its key</a>}>
      <Loaded query={query} what="the lock">
        {(lock) => {
          if (lock === null) return <Notice tone="good">Nobody holds a lock with this name.</Notice>;
          const { holder, token, waiters, lease, seenAtMs } = lock;
          if (token === null) return <Notice tone="info">The lock is passing to its next waiter.</Notice>;
          if (holder === null)
            return (
              <Notice tone="warning">
                This is an ordinary key. Nobody can take a lock with its name while it exists.
              </Notice>
            );
          const facts = {
            Holder: <Holder text={holder} />,
            'Access token': admin && lease && <Owner key={lease} lease={lease} />,
            'Held for at least': <HeldFor key={String(token)} seenAtMs={seenAtMs} />,
            Waiters: countText(waiters),
            'Fencing token': String(token),
            'Lease TTL': lease && durationText(leaseTtlMs(lease)),
            Lease: lease && <code>{lease}</code>,
          };
          return <Facts facts={facts} />;
        }}
      </Loaded>
    </Card>
  );
}

/** The cluster does not store when a lock was acquired, so this counts from the first read that showed the holder. */
function HeldFor({ seenAtMs }: { seenAtMs: number }) {
  const [firstMs] = useState(seenAtMs);
  return <span title="Since this page first saw the holder">{durationText(seenAtMs - firstMs)}</span>;
}

/** Names the token that created a lease. It does not poll, because each admin request is written to the audit log. */
function Owner({ lease }: { lease: string }) {
  const { client } = useSession();
  const { data = UNKNOWN } = useQuery(
    async (options) => {
      const { leases } = await client.admin.request('GET /v1/admin/leases', { from: lease }, options);
      const owner = leases.find(({ id }) => id === lease)?.token;
      if (!owner) return UNKNOWN;
      const { tokens } = await client.admin.request('GET /v1/admin/tokens', {}, options);
      return nameText(tokens.find(({ id }) => id === owner)?.name ?? owner);
    },
    { everyMs: null },
  );
  return data;
}
