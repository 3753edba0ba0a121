/** The locks under a prefix, and the holder of the selected lock. */
import { allows, grantedPrefixes } from '../keys/grants.ts';
import { PrefixSearch } from '../keys/keys-page.tsx';
import { keyText, parseKey } from '../lib/key-text.ts';
import { useQuery } from '../lib/query.ts';
import { href, type Params } from '../lib/route.ts';
import { useSession } from '../lib/session.ts';
import { Card, Page } from '../ui/layout.tsx';
import { Empty, Loaded, Notice } from '../ui/states.tsx';
import { type Column, numeric, Table } from '../ui/table.tsx';
import { type FoundLock, findLocks } from './find-locks.ts';
import { Holder, LockDetail } from './lock-detail.tsx';

export function LocksPage({ params }: { params: Params }) {
  const { prefix = '', from } = params;
  return (
    <Page title="Locks" subtitle="Who holds each lock, and how many clients wait for it.">
      <PrefixSearch page="locks" label="Lock name or prefix" prefix={prefix} />
      <SearchResult key={href('locks', { prefix, from })} params={params} />
    </Page>
  );
}

function SearchResult({ params }: { params: Params }) {
  const { client, grants } = useSession();
  const prefix = parseKey(params.prefix ?? '');
  const prefixes = allows(grants, 'read', prefix) ? [prefix] : grantedPrefixes(grants, prefix);
  const after = params.from ? parseKey(params.from) : null;
  const query = useQuery((options) => findLocks(client, prefixes, after, options), {
    everyMs: 5_000,
    input: JSON.stringify(grants),
  });
  // What the user has typed may be the whole name of a lock. If locks are listed, it is rather their prefix, and a
  // notice that nobody holds a lock with this name would seem to contradict the list.
  const mayBeName = !params.prefix?.endsWith('/') && allows(grants, 'read', prefix);
  const selected = params.key ?? (mayBeName ? params.prefix : undefined);
  const listed = query.data?.locks;
  const onlyIfTaken = params.key === undefined && listed?.length !== 0;
  // The list is polled less often than the selected lock, and would go on showing it as held.
  const dropFromList = () => {
    if (listed?.some(({ name }) => keyText(name) === selected)) query.refresh();
  };
  const columns: Column<FoundLock>[] = [
    {
      title: 'Lock',
      cell: ({ name }) => (
        <a class="mono wrapped" href={href('locks', { ...params, key: keyText(name) })}>
          {keyText(name)}
        </a>
      ),
    },
    {
      title: 'Holder',
      cell: ({ holder }) => (
        <span class="wrapped">
          <Holder text={holder!} />
        </span>
      ),
    },
    numeric('Waiters', ({ waiters }) => waiters),
  ];
  const empty = prefixes.length > 0 ? 'No held locks found' : 'Your token cannot read this prefix';
  return (
    <>
      {selected && <LockDetail key={selected} name={selected} onlyIfTaken={onlyIfTaken} onFree={dropFromList} />}
      <Card title="Held locks">
        <Loaded query={query} what="the locks">
          {({ locks, last }) => (
            <>
              {locks.length > 0 ? (
                <Table columns={columns} rows={locks} rowKey={({ name }) => keyText(name)} />
              ) : (
                <Empty icon="lock" title={empty} />
              )}
              {last && (
                <Notice tone="info">
                  <p>
                    Only the keys up to <code>{keyText(last)}</code> were searched. A longer prefix narrows the search.
                  </p>
                  <a href={href('locks', { ...params, from: keyText(last) })}>Search the next keys</a>
                </Notice>
              )}
            </>
          )}
        </Loaded>
      </Card>
    </>
  );
}
