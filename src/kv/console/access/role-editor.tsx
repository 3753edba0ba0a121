/** The dialog that creates a role, or replaces its grants and limits. */
import type { ComponentChildren } from 'preact';
import { useState } from 'preact/hooks';
import { ACCESS_KINDS } from '../../api/auth/access.ts';
import type { RoleView } from '../../client/index.ts';
import { useSession } from '../lib/session.ts';
import { Button, Field, Select } from '../ui/controls.tsx';
import { ConfirmButton } from '../ui/dialog.tsx';
import { addedAccessToAll, formOf, grantsOf, limitsOf, type RoleForm } from './role-form.ts';

const NEW_GRANT = { prefix: '', access: 'read' } as const;
const NEW_ROLE = formOf({ name: '', grants: [NEW_GRANT] });

const initialForm = (role: RoleView | undefined): RoleForm => (role ? formOf(role) : NEW_ROLE);

interface RoleEditorProps {
  /** Absent for a new role. */
  role?: RoleView;
  refresh(): void;
  /** Tells whom a change affects. */
  children?: ComponentChildren;
}

export function RoleEditor({ role, refresh, children }: RoleEditorProps) {
  const { client } = useSession();
  const [form, setForm] = useState(NEW_ROLE);
  const [base, setBase] = useState(role);
  const bind = (field: Exclude<keyof RoleForm, 'grants'>) => ({
    value: form[field],
    onChange: (value: string) => setForm({ ...form, [field]: value }),
  });
  function open() {
    setBase(role);
    setForm(initialForm(role));
  }
  async function save() {
    // The API replaces a role unconditionally, and the list on the page may be old.
    const stored = (await client.admin.roles()).find(({ name }) => name === form.name);
    if (base && !stored) throw new Error('The role has been deleted meanwhile.');
    if (JSON.stringify(stored) !== JSON.stringify(base)) {
      throw new Error(
        base ? 'The role has changed meanwhile. Go back and edit it again.' : `The role ${form.name} already exists.`,
      );
    }
    const access = addedAccessToAll(form, base && formOf(base));
    if (
      access !== null &&
      !confirm(`A grant has no prefix. Give the role "${form.name}" ${access} access to all keys?`)
    ) {
      throw new Error('Nothing was saved. Enter a prefix for each grant, or remove the grant.');
    }
    const limits = limitsOf(form);
    await client.admin.putRole(form.name, grantsOf(form), limits && { limits });
  }
  return (
    <ConfirmButton
      label={role ? 'Edit' : 'New role'}
      title={role ? `Edit the role ${role.name}` : 'New role'}
      action={role ? 'Save role' : 'Create role'}
      changed={JSON.stringify(form) !== JSON.stringify(initialForm(base))}
      onOpen={open}
      onConfirm={save}
      onClose={refresh}
    >
      {!role && (
        <Field label="Name" hint="Letters, digits, dots, dashes and underscores." {...bind('name')}>
          {(control) => <input {...control} required maxLength={64} />}
        </Field>
      )}
      <Grants grants={form.grants} onChange={(grants) => setForm({ ...form, grants })} />
      <fieldset class="field">
        <legend>Limits for each token on each node</legend>
        <div class="fields">
          <Field label="Requests per second" {...bind('rate')}>
            {(control) => <input {...control} type="number" min={1} placeholder="No limit" />}
          </Field>
          <Field label="In flight (MiB)" {...bind('inflightMiB')}>
            {(control) => <input {...control} type="number" min={1 / 16} step="any" placeholder="No limit" />}
          </Field>
          <Field label="Watches" {...bind('watches')}>
            {(control) => <input {...control} type="number" min={0} placeholder="No limit" />}
          </Field>
        </div>
      </fieldset>
      {children}
    </ConfirmButton>
  );
}

function Grants({ grants, onChange }: { grants: RoleForm['grants']; onChange(grants: RoleForm['grants']): void }) {
  return (
    <fieldset class="field">
      <legend>Grants</legend>
      {grants.map((grant, i) => (
        <div key={i} class="grant">
          <Field
            label={`Prefix ${i + 1}`}
            value={grant.prefix}
            onChange={(prefix) => onChange(grants.with(i, { ...grant, prefix }))}
          >
            {(control) => <input {...control} class="mono" placeholder="All keys" spellcheck={false} />}
          </Field>
          <Select
            label={`Access ${i + 1}`}
            options={ACCESS_KINDS}
            value={grant.access}
            onChange={(access) => onChange(grants.with(i, { ...grant, access }))}
          />
          <Button aria-label={`Remove grant ${i + 1}`} onClick={() => onChange(grants.toSpliced(i, 1))}>
            Remove
          </Button>
        </div>
      ))}
      <div class="row spread">
        <small>An empty prefix covers all keys. With append, a token can only append to logs and read them.</small>
        <Button onClick={() => onChange([...grants, NEW_GRANT])}>Add grant</Button>
      </div>
    </fieldset>
  );
}
