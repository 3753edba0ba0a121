/** Keeps the current view in the URL fragment, so that every view has a link and a proxy needs no rewrite rules. */
import { useBrowserState } from './hooks.ts';
import { keyText, parseKey } from './key-text.ts';

export type PageName =
  'overview' | 'nodes' | 'shards' | 'resharding' | 'load' | 'events' | 'keys' | 'sizes' | 'locks' | 'access';
export type Params = Readonly<
  Partial<Record<'node' | 'plan' | 'epoch' | 'prefix' | 'key' | 'from' | 'order' | 'new', string | undefined>>
>;

/** Returns a link such as `#/keys?prefix=users/`. */
export function href(page: PageName, params: Params = {}): string {
  const query = new URLSearchParams(Object.entries(params).flatMap(([name, value]) => (value ? [[name, value]] : [])));
  return `#/${page}${query.size === 0 ? '' : `?${query}`.replaceAll('%2F', '/')}`;
}

export const navigate = (page: PageName, params?: Params): void => location.assign(href(page, params));

const readFragment = () => location.hash;

/** A typed name or a shared link may contain invisible characters, so these are normalized with `keyText`. */
const KEY_PARAMS = ['prefix', 'key', 'from'];

export function useRoute(): { readonly page: string; readonly params: Params } {
  const [, page = '', query] = /^#\/([^?]*)(.*)$/.exec(useBrowserState(window, 'hashchange', readFragment)) ?? [];
  const params = [...new URLSearchParams(query)].map(([name, value]) => [
    name,
    KEY_PARAMS.includes(name) ? keyText(parseKey(value)) : value,
  ]);
  return { page, params: Object.fromEntries(params) };
}
