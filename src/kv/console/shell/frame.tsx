/** Lays out the sidebar and the current page, and keeps the cluster status current for both. */
import { useEffect, useErrorBoundary, useRef } from 'preact/hooks';
import type { ClusterView } from '../../client/index.ts';
import { useGuarded } from '../lib/leave-guard.ts';
import { type Query, useQuery } from '../lib/query.ts';
import { type Params, useRoute } from '../lib/route.ts';
import { ClusterContext, useSession } from '../lib/session.ts';
import { DialogHost } from '../ui/dialog.tsx';
import { Page } from '../ui/layout.tsx';
import { Empty, Loaded, Notice } from '../ui/states.tsx';
import { PAGES, permittedPages } from './pages.ts';
import { Sidebar } from './sidebar.tsx';

export function Frame({ onLogout }: { onLogout(): void }) {
  const session = useSession();
  const { page, params } = useRoute();
  const name = page || (permittedPages(session)[0]?.name ?? 'overview');
  const status = useQuery(async (options) => (session.monitor ? session.client.admin.cluster(options) : null), {
    everyMs: name === 'resharding' ? 500 : 2_000,
    input: session.monitor,
  });
  return (
    <div class="frame">
      <Sidebar current={name} status={status} onLogout={onLogout} />
      <Main key={name} name={name} params={params} status={status} />
    </div>
  );
}

interface MainProps {
  name: string;
  params: Params;
  status: Query<ClusterView | null>;
}

function Main(props: MainProps) {
  const main = useRef<HTMLElement>(null);
  const [crash] = useErrorBoundary(reportError);
  // As after a page load, the keyboard and screen readers continue at the top of the new page.
  useEffect(() => {
    main.current?.focus({ preventScroll: true });
    scrollTo(0, 0);
  }, []);
  return (
    <main ref={main} tabIndex={-1}>
      {crash ? (
        <DeadEnd title="This page failed" detail={String(crash)} />
      ) : (
        <DialogHost view={JSON.stringify(props.params)}>
          <Content {...props} />
        </DialogHost>
      )}
    </main>
  );
}

const NEEDED = { cluster: 'the monitor role', keys: 'a role with a grant', 'roles and tokens': 'the admin role' };

function Content({ name, params, status }: MainProps) {
  const permitted = permittedPages(useSession());
  const guarded = useGuarded();
  const page = PAGES.find((candidate) => candidate.name === name);
  const { data: cluster, error, refresh } = status;
  if (page === undefined) return <DeadEnd title="Not found" detail="There is no such page" />;
  // A token can lose its rights while the user is editing, and the draft must survive that.
  if (!permitted.includes(page) && !guarded)
    return (
      <DeadEnd title="No access" detail={`Your token may not read the ${page.reads}: it needs ${NEEDED[page.reads]}`} />
    );
  if (page.reads !== 'cluster') return <page.View params={params} />;
  if (!cluster)
    return (
      <Loaded query={status} what="the cluster status">
        {() => null}
      </Loaded>
    );
  return (
    <ClusterContext value={{ cluster, refresh }}>
      {error && <Disconnected cluster={cluster} error={error} />}
      <div class="stack" data-stale={error !== undefined}>
        <page.View params={params} />
      </div>
    </ClusterContext>
  );
}

const DeadEnd = ({ title, detail }: { title: string; detail: string }) => (
  <Page title={title}>
    <div class="card">
      <Empty icon="warning" title={detail}>
        <a href="#/">Go to the start page</a>
      </Empty>
    </div>
  </Page>
);

const Disconnected = ({ cluster, error }: { cluster: ClusterView; error: Error }) => (
  <Notice tone="error">
    <p>
      <b>This page is out of date.</b> The node does not report the cluster status: {error.message}
    </p>
    <p class="row">
      Continue on another node:
      {cluster.nodes
        .filter(({ http }) => http !== location.host)
        .map(({ id, http }) => (
          <a key={id} href={`//${http}/ui/${location.hash}`}>
            {id}
          </a>
        ))}
    </p>
  </Notice>
);
