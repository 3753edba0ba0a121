/** The navigation, the cluster's condition, the user and the theme switch. */
import type { ClusterView } from '../../client/index.ts';
import { nameText } from '../lib/key-text.ts';
import type { Query } from '../lib/query.ts';
import { href } from '../lib/route.ts';
import { useSession } from '../lib/session.ts';
import { setTheme, useTheme } from '../lib/theme.ts';
import { conditionOf } from '../overview/condition.ts';
import { Button } from '../ui/controls.tsx';
import { Icon, Logo } from '../ui/icon.tsx';
import { Badge } from '../ui/indicators.tsx';
import { permittedPages } from './pages.ts';

interface SidebarProps {
  current: string;
  status: Query<ClusterView | null>;
  onLogout(): void;
}

export function Sidebar({ current, status, onLogout }: SidebarProps) {
  const session = useSession();
  const otherTheme = useTheme() === 'dark' ? 'light' : 'dark';
  return (
    <header class="sidebar">
      <Logo />
      <nav aria-label="Pages">
        {permittedPages(session).map(({ name, label }) => (
          <a key={name} href={href(name)} aria-current={name === current ? 'page' : undefined}>
            <Icon name={name} />
            {label}
          </a>
        ))}
      </nav>
      {status.data && (
        <p class="row spread condition">
          <span class="muted">Cluster</span>
          <Badge state={status.error ? 'unknown' : conditionOf(status.data)} />
        </p>
      )}
      <div class="account">
        <p>
          <b class="clipped">{session.auth_enabled ? nameText(session.name) : 'Open cluster'}</b>
          <small class="clipped">{session.auth_enabled ? session.roles.join(', ') : 'No login required'}</small>
        </p>
        <Button title={`Use the ${otherTheme} theme`} onClick={() => setTheme(otherTheme)}>
          <Icon name={otherTheme} />
        </Button>
        {session.auth_enabled && (
          <Button title="Log out" onClick={onLogout}>
            <Icon name="exit" />
          </Button>
        )}
      </div>
    </header>
  );
}
