/** Sets the order of the key list, and counts its keys. */
import { useState } from 'preact/hooks';
import { plural } from '../lib/format.js';
import { useAction } from '../lib/hooks.js';
import { parseKey } from '../lib/key-text.js';
import { navigate, type Params } from '../lib/route.js';
import { useSession } from '../lib/session.js';
import { Button, Segments } from '../ui/controls.js';
import { allows } from './grants.js';

const ORDERS = ['Ascending', 'Descending'] as const;

/** Counts only on request, because that reads every key with the prefix. */
export function ListControls({ params }: { params: Params }) {
  const { client, grants } = useSession();
  const [count, setCount] = useState<number>();
  const { pending, error, run } = useAction();
  const prefix = parseKey(params.prefix ?? '');
  if (!allows(grants, 'read', prefix)) return null;
  const countKeys = () => run(async () => setCount(await client.count({ prefix, atomic: false })));
  return (
    <div class="row spread">
      <Segments
        label="Order"
        options={ORDERS}
        value={params.order === 'desc' ? 'Descending' : 'Ascending'}
        onChange={(order) => navigate('keys', { ...params, order: order === 'Descending' ? 'desc' : undefined })}
      />
      <Button disabled={pending} title={error?.message ?? 'Count the keys with this prefix'} onClick={countKeys}>
        {error ? 'Count failed' : count === undefined ? 'Count' : plural(count, 'key')}
      </Button>
    </div>
  );
}
