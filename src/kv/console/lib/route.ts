/** Keeps the current view in the URL fragment, so that every view has a link and a proxy needs no rewrite rules. */
import { useBrowserState } from './hooks.js';

export type PageName = 'overview' | 'nodes' | 'shards' | 'resharding' | 'load' | 'events' | 'keys';
export type Params = Readonly<
  Partial<Record<'node' | 'plan' | 'epoch' | 'prefix' | 'key' | 'from' | 'new', string | undefined>>
>;

/** Returns a link such as `#/keys?prefix=users/`. */
export function href(page: PageName, params: Params = {}): string {
  const query = new URLSearchParams(Object.entries(params).flatMap(([name, value]) => (value ? [[name, value]] : [])));
  return `#/${page}${query.size === 0 ? '' : `?${query}`.replaceAll('%2F', '/')}`;
}

export const navigate = (page: PageName, params?: Params): void => location.assign(href(page, params));

const readFragment = () => location.hash;

export function useRoute(): { readonly page: string; readonly params: Params } {
  const [, page = '', query] = /^#\/([^?]*)(.*)$/.exec(useBrowserState(window, 'hashchange', readFragment)) ?? [];
  return { page, params: Object.fromEntries(new URLSearchParams(query)) };
}
