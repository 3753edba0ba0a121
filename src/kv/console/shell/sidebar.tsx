/** The navigation, the cluster's condition, the user and the theme switch. */
import type { ClusterView } from '../../client/index.js';
import { nameText } from '../lib/key-text.js';
import type { Query } from '../lib/query.js';
import { href } from '../lib/route.js';
import { useSession } from '../lib/session.js';
import { setTheme, useTheme } from '../lib/theme.js';
import { conditionOf } from '../overview/condition.js';
import { Button } from '../ui/controls.js';
import { Icon, Logo } from '../ui/icon.js';
import { Badge } from '../ui/indicators.js';
import { permittedPages } from './pages.js';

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
