/** The keys and folders under a prefix. */

import { collectionTypeOf } from '../../api/format/collection-codec.ts';
import { keyText, parseKey } from '../lib/key-text.ts';
import { useQuery } from '../lib/query.ts';
import { href, type Params } from '../lib/route.ts';
import { useSession } from '../lib/session.ts';
import { ttlText } from '../lib/ttl.ts';
import { Icon } from '../ui/icon.tsx';
import { Empty, Loaded } from '../ui/states.tsx';
import { allows, grantedPrefixes } from './grants.ts';
import { type Entry, folderOf, listFolder } from './listing.ts';
import { COLLECTION_TEXTS } from './value-formats.ts';

/** Polls, because a watch on a short prefix would send every write in the cluster to the browser. */
export function KeyList({ params }: { params: Params }) {
  const { client, grants } = useSession();
  const prefix = parseKey(params.prefix ?? '');
  const start = params.from ? parseKey(params.from) : undefined;
  const readable = allows(grants, 'read', prefix);
  const query = useQuery(
    async (options) => {
      if (readable) return listFolder(client, { prefix, start, reverse: params.order === 'desc', ...options });
      return { entries: grantedPrefixes(grants, prefix).map((path) => ({ path, item: null })), next: null };
    },
    // The selection changes when a key is created or deleted.
    { input: JSON.stringify([params.key, grants]) },
  );
  const empty = readable ? (
    <Empty icon="keys" title={params.prefix ? 'No keys with this prefix' : 'No keys yet'}>
      New keys appear here as they are written.
    </Empty>
  ) : (
    <Empty icon="lock" title="Your token cannot read this prefix" />
  );
  return (
    <Loaded query={query} what="the keys">
      {({ entries, next }) => (
        <>
          {entries.length === 0 ? (
            empty
          ) : (
            <ul class="key-list">
              {entries.map((entry) => (
                <Row key={keyText(entry.path)} entry={entry} folder={folderOf(prefix)} params={params} />
              ))}
            </ul>
          )}
          {(start || next) && (
            <div class="row spread">
              <span>{start && <a href={href('keys', { ...params, from: undefined })}>First page</a>}</span>
              {next && <a href={href('keys', { ...params, from: keyText(next) })}>Next page</a>}
            </div>
          )}
        </>
      )}
    </Loaded>
  );
}

function Row({ entry: { path, item }, folder, params }: { entry: Entry; folder: Buffer; params: Params }) {
  const name = keyText(path);
  const type = collectionTypeOf(item?.contentType ?? '');
  const target = item ? { ...params, key: name } : { prefix: name };
  return (
    <li>
      <a href={href('keys', target)} title={name} aria-current={item !== null && name === params.key}>
        <Icon name={item ? 'file' : 'folder'} />
        <span class="mono wrapped">{keyText(Buffer.from(path.subarray(folder.length))) || name}</span>
        {type !== null && <small>{COLLECTION_TEXTS[type].name}</small>}
        {item === null ? (
          <Icon name="next" />
        ) : item.lease !== undefined ? (
          <small>Lease</small>
        ) : (
          item.expiresInMs !== null && <small>TTL {ttlText(item.expiresInMs)}</small>
        )}
      </a>
    </li>
  );
}
