/** The table of tokens, and the dialogs that create and revoke one. */
import { useState } from 'preact/hooks';
import type { NewTokenView, TokenView } from '../../client/index.ts';
import { nameText } from '../lib/key-text.ts';
import { useSession } from '../lib/session.ts';
import { parseTtl } from '../lib/ttl.ts';
import { Checkbox, Field } from '../ui/controls.tsx';
import { ConfirmButton } from '../ui/dialog.tsx';
import { Badge, Time } from '../ui/indicators.tsx';
import { Card } from '../ui/layout.tsx';
import { Empty, Notice } from '../ui/states.tsx';
import { Table } from '../ui/table.tsx';
import type { AccessProps } from './roles.tsx';

type TokensProps = AccessProps & { onCreated(token: NewTokenView): void };

export function Tokens(props: TokensProps) {
  const { id: ownId } = useSession();
  return (
    <Card
      title="Tokens"
      subtitle="Tokens from the nodes’ token files, such as the root token, are not listed."
      actions={<NewToken {...props} />}
    >
      {props.tokens.length === 0 ? (
        <Empty icon="access" title="No tokens" />
      ) : (
        <Table<TokenView>
          rows={props.tokens.toReversed()}
          rowKey={({ id }) => id}
          columns={[
            {
              title: 'Name',
              cell: ({ id, name }) => (
                <span class="wrapped">
                  <b>{nameText(name)}</b> {id === ownId && <Badge state="yours" />}
                </span>
              ),
            },
            { title: 'ID', cell: ({ id }) => <code>{id}</code> },
            {
              title: 'Roles',
              cell: ({ roles }) => <span class="wrapped">{roles.join(', ') || <span class="muted">None</span>}</span>,
            },
            { title: 'Created', cell: ({ created }) => <Time at={created} /> },
            { title: 'Expires', cell: ({ expires }) => (expires ? <Time at={expires} /> : 'Never') },
            { title: 'Actions', cell: (token) => <Revoke {...props} token={token} /> },
          ]}
        />
      )}
    </Card>
  );
}

const NEW_TOKEN = { name: '', roles: [] as readonly string[], ttl: '' };

function NewToken({ roles, refresh, onCreated }: TokensProps) {
  const { client } = useSession();
  const [form, setForm] = useState(NEW_TOKEN);
  const toggle = (role: string) =>
    setForm({
      ...form,
      roles: form.roles.includes(role) ? form.roles.filter((r) => r !== role) : [...form.roles, role],
    });
  async function create() {
    if (form.roles.length === 0) throw new Error('Select at least one role.');
    onCreated(await client.admin.request('POST /v1/admin/tokens', { ...form, ttl: parseTtl(form.ttl) }));
  }
  return (
    <ConfirmButton
      label="New token"
      title="New token"
      action="Create token"
      changed={JSON.stringify(form) !== JSON.stringify(NEW_TOKEN)}
      onOpen={() => setForm(NEW_TOKEN)}
      onConfirm={() => create().finally(refresh)}
    >
      <Field
        label="Name"
        hint="It appears in the audit log."
        value={form.name}
        onChange={(name) => setForm({ ...form, name })}
      >
        {(control) => <input {...control} required maxLength={128} />}
      </Field>
      <fieldset>
        <legend>Roles</legend>
        {roles.map(({ name }) => (
          <Checkbox key={name} label={name} checked={form.roles.includes(name)} onChange={() => toggle(name)} />
        ))}
      </fieldset>
      <Field
        label="Expires after"
        hint="Such as 1h30m or 90d."
        value={form.ttl}
        onChange={(ttl) => setForm({ ...form, ttl })}
      >
        {(control) => <input {...control} placeholder="Never" />}
      </Field>
    </ConfirmButton>
  );
}

/** The admin role cannot be changed or deleted, so revoking a token is the only way to lose access here. */
function Revoke({ token, tokens, refresh }: AccessProps & { token: TokenView }) {
  const { client, id: ownId } = useSession();
  const isOwn = token.id === ownId;
  const isLastAdmin = tokens.every((other) => other.roles.includes('admin') === (other.id === token.id));
  return (
    <ConfirmButton
      variant="danger"
      label="Revoke"
      title={`Revoke the token ${nameText(token.name)}?`}
      action={isOwn ? 'Revoke and log out' : 'Revoke token'}
      whenObsolete="The token is no longer listed, or you have logged in with another."
      onOpen={refresh}
      onConfirm={() => client.admin.revokeToken(token.id).finally(refresh)}
    >
      <p>
        Requests with the token <code>{token.id}</code> fail from now on, and its watches end. This cannot be undone.
      </p>
      {isOwn && (
        <Notice tone="error">
          <b>You are logged in with this token.</b> You will be locked out until you log in with another.
        </Notice>
      )}
      {isLastAdmin && (
        <Notice tone="warning">
          This is the last admin token in the list. Afterwards, only a token from <code>auth.root_token_file</code> can
          administer the cluster.
        </Notice>
      )}
    </ConfirmButton>
  );
}
