/** The table of roles. */
import type { RoleView, TokenView } from '../../client/index.ts';
import { byteText, countText, plural } from '../lib/format.ts';
import { nameText } from '../lib/key-text.ts';
import { useSession } from '../lib/session.ts';
import { ConfirmButton } from '../ui/dialog.tsx';
import { Card } from '../ui/layout.tsx';
import { Notice } from '../ui/states.tsx';
import { numeric, Table } from '../ui/table.tsx';
import { RoleEditor } from './role-editor.tsx';
import { prefixText } from './role-form.ts';

export interface AccessProps {
  roles: readonly RoleView[];
  tokens: readonly TokenView[];
  refresh(): void;
}

const BUILT_IN: Readonly<Record<string, string>> = {
  admin: 'Everything',
  monitor: 'Cluster state and metrics',
  backup: 'Taking backups',
};
const MAX_NAMED_HOLDERS = 5;

export function Roles({ roles, tokens, refresh }: AccessProps) {
  const holdersOf = (role: RoleView) => tokens.filter((token) => token.roles.includes(role.name));
  return (
    <Card title="Roles" actions={<RoleEditor refresh={refresh} />}>
      <Table<RoleView>
        rows={roles}
        rowKey={({ name }) => name}
        columns={[
          { title: 'Role', cell: ({ name }) => <b class="wrapped">{name}</b> },
          { title: 'Grants', cell: (role) => (role.built_in ? BUILT_IN[role.name] : <GrantList role={role} />) },
          { title: 'Limits', cell: limitsText },
          numeric('Tokens', (role) => holdersOf(role).length),
          {
            title: 'Actions',
            cell: (role) =>
              role.built_in ? (
                <small>Built in</small>
              ) : (
                <Actions role={role} holders={holdersOf(role)} refresh={refresh} />
              ),
          },
        ]}
      />
    </Card>
  );
}

const GrantList = ({ role: { grants } }: { role: RoleView }) =>
  grants.length === 0 ? (
    <span class="muted">None</span>
  ) : (
    <ul>
      {grants.map((grant, i) => (
        <li key={i} class="wrapped">
          <span class="muted">{grant.access}</span> {grant.prefix ? <code>{prefixText(grant)}</code> : 'all keys'}
        </li>
      ))}
    </ul>
  );

function limitsText({ limits = {} }: RoleView) {
  const { requests_per_second: rate, inflight_bytes: bytes, watches } = limits;
  const texts = [
    rate !== undefined && `${countText(rate)} requests/s`,
    bytes !== undefined && `${byteText(bytes)} in flight`,
    watches !== undefined && `${countText(watches)} ${watches === 1 ? 'watch' : 'watches'}`,
  ];
  return texts.filter(Boolean).join(', ') || <span class="muted">None</span>;
}

function Actions({ role, holders, refresh }: { role: RoleView; holders: readonly TokenView[]; refresh(): void }) {
  const { client, id } = useSession();
  const names = holders.slice(0, MAX_NAMED_HOLDERS).map(({ name }) => nameText(name));
  const affected = holders.length > 0 && (
    <Notice tone="warning">
      This applies at once to {plural(holders.length, 'token')}: {names.join(', ')}
      {holders.length > names.length && ' and others'}.
      {holders.some((token) => token.id === id) && <b> You are logged in with one of them.</b>}
    </Notice>
  );
  return (
    <>
      <RoleEditor role={role} refresh={refresh}>
        {affected}
      </RoleEditor>{' '}
      <ConfirmButton
        variant="danger"
        label="Delete"
        title={`Delete the role ${role.name}?`}
        action="Delete role"
        whenObsolete="The role has been deleted meanwhile."
        onOpen={refresh}
        onConfirm={() => client.admin.deleteRole(role.name).finally(refresh)}
      >
        <p>The role is taken from all tokens. Creating it again does not give it back to them.</p>
        {affected}
      </ConfirmButton>
    </>
  );
}
