/** The console's pages, in the order of the navigation. */

import type { FunctionComponent } from 'preact';
import { permits } from '../../api/auth/access.ts';
import { AccessPage } from '../access/access-page.tsx';
import { NodesPage } from '../cluster/nodes-page.tsx';
import { ShardsPage } from '../cluster/shards-page.tsx';
import { KeysPage } from '../keys/keys-page.tsx';
import { SizesPage } from '../keys/sizes-page.tsx';
import type { PageName, Params } from '../lib/route.ts';
import type { Session } from '../lib/session.ts';
import { LocksPage } from '../locks/locks-page.tsx';
import { EventsPage } from '../overview/events.tsx';
import { OverviewPage } from '../overview/overview-page.tsx';
import { LoadPage } from '../reshard/load-page.tsx';
import { ReshardPage } from '../reshard/reshard-page.tsx';

interface PageDefinition {
  readonly name: PageName;
  readonly label: string;
  readonly reads: 'cluster' | 'keys' | 'roles and tokens';
  readonly View: FunctionComponent<{ params: Params }>;
}

export const PAGES: readonly PageDefinition[] = [
  { name: 'overview', label: 'Overview', reads: 'cluster', View: OverviewPage },
  { name: 'keys', label: 'Keys', reads: 'keys', View: KeysPage },
  { name: 'sizes', label: 'Sizes', reads: 'keys', View: SizesPage },
  { name: 'locks', label: 'Locks', reads: 'keys', View: LocksPage },
  { name: 'nodes', label: 'Nodes', reads: 'cluster', View: NodesPage },
  { name: 'shards', label: 'Shards', reads: 'cluster', View: ShardsPage },
  { name: 'resharding', label: 'Resharding', reads: 'cluster', View: ReshardPage },
  { name: 'load', label: 'Hot spots', reads: 'cluster', View: LoadPage },
  { name: 'events', label: 'Events', reads: 'cluster', View: EventsPage },
  { name: 'access', label: 'Roles and tokens', reads: 'roles and tokens', View: AccessPage },
];

export const permittedPages = ({ admin, monitor, grants }: Session): PageDefinition[] => {
  const keys = grants.some(({ access }) => permits(access, 'read'));
  return PAGES.filter(({ reads }) => ({ cluster: monitor, keys, 'roles and tokens': admin })[reads]);
};
