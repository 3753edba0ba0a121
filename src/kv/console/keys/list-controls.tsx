/** Sets the order of the key list, and counts its keys. */
import { useState } from 'preact/hooks';
import { plural } from '../lib/format.ts';
import { parseKey } from '../lib/key-text.ts';
import { useQuery } from '../lib/query.ts';
import { navigate, type Params } from '../lib/route.ts';
import { useSession } from '../lib/session.ts';
import { Button, Segments } from '../ui/controls.tsx';
import { Time } from '../ui/indicators.tsx';
import { allows } from './grants.ts';

const ORDERS = ['Ascending', 'Descending'] as const;
/** A count reads every key with the prefix, so only one up to this size is polled. */
const MAX_POLLED_KEYS = 1_000;

/** `writes` changes when the user has saved or deleted a key. */
export function ListControls({ params, writes }: { params: Params; writes: number }) {
  const { grants } = useSession();
  const prefix = parseKey(params.prefix ?? '');
  if (!allows(grants, 'read', prefix)) return null;
  return (
    <div class="row spread">
      <Segments
        label="Order"
        options={ORDERS}
        value={params.order === 'desc' ? 'Descending' : 'Ascending'}
        onChange={(order) => navigate('keys', { ...params, order: order === 'Descending' ? 'desc' : undefined })}
      />
      <Count prefix={prefix} writes={writes} />
    </div>
  );
}

/** Counts only once the user has asked for it. A count that is too large to poll is shown with its age. */
function Count({ prefix, writes }: { prefix: Buffer; writes: number }) {
  const { client } = useSession();
  const [clicks, setClicks] = useState(0);
  const [polled, setPolled] = useState(false);
  const [pending, setPending] = useState(false);
  const { data, error } = useQuery(
    async (options) => {
      if (clicks === 0) return null;
      const keys = await client.count({ prefix, atomic: false, ...options }).finally(() => setPending(false));
      setPolled(keys <= MAX_POLLED_KEYS);
      return { keys, atMs: Date.now() };
    },
    { everyMs: polled ? 2_000 : null, input: `${clicks} ${writes}` },
  );
  const count = () => {
    setPending(true);
    setClicks(clicks + 1);
  };
  return (
    <div class="row">
      <Button disabled={pending} title={error?.message ?? 'Count the keys with this prefix'} onClick={count}>
        {error ? 'Count failed' : data ? plural(data.keys, 'key') : 'Count'}
      </Button>
      {data && !error && !polled && (
        <small>
          Counted <Time at={data.atMs} />
        </small>
      )}
    </div>
  );
}
