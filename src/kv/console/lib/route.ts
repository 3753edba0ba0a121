/** Keeps the current view in the URL fragment, so that every view has a link and a proxy needs no rewrite rules. */
import { useLayoutEffect } from 'preact/hooks';
import { useBrowserState } from './hooks.js';

export type PageName = 'overview' | 'nodes' | 'shards' | 'resharding' | 'load' | 'events' | 'keys' | 'locks' | 'access';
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

export function useRoute(): { readonly page: string; readonly params: Params } {
  const [, page = '', query] = /^#\/([^?]*)(.*)$/.exec(useBrowserState(window, 'hashchange', readFragment)) ?? [];
  return { page, params: Object.fromEntries(new URLSearchParams(query)) };
}

let unsaved = false;

/**
 * While `changed` is true, asks for confirmation before the view changes or the tab closes. Returns a function that
 * allows leaving, for use after the changes are saved or discarded.
 */
export function useLeaveGuard(changed: boolean): () => void {
  useLayoutEffect(() => {
    unsaved = changed;
    return allowLeaving;
  }, [changed]);
  return allowLeaving;
}

function allowLeaving(): void {
  unsaved = false;
}

addEventListener('beforeunload', (event) => {
  if (unsaved) event.preventDefault();
});
// This event cannot be cancelled, so the URL is restored before the later listener of `useRoute` reads it.
addEventListener('hashchange', ({ oldURL }) => {
  if (unsaved && !confirm('Leave without saving your changes?')) history.pushState(null, '', oldURL);
});
