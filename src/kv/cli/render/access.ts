/** Renders roles and tokens. */
import type { Grant, IdentityView, RoleView, TokenView } from '../../client/index.js';
import type { Colors } from '../common/output.js';
import { printable } from './format.js';
import { renderTable } from './table.js';

const BUILT_IN: Readonly<Record<string, string>> = { admin: 'everything', monitor: 'cluster state and metrics' };

const columns = (...titles: string[]) => titles.map((title) => ({ title }));

const prefixText = ({ prefix, prefix_encoding }: Grant): string =>
  prefix === '' ? '(all keys)' : printable(Buffer.from(prefix, prefix_encoding));

function roleRows({ name, grants, built_in }: RoleView): string[][] {
  if (built_in) return [[name, 'built in', `(${BUILT_IN[name]})`]];
  return grants.length === 0 ? [[name, 'none', '-']] : grants.map((grant) => [name, grant.access, prefixText(grant)]);
}

export const renderRoles = (colors: Colors, roles: readonly RoleView[]): Promise<string> =>
  renderTable(colors, columns('ROLE', 'ACCESS', 'PREFIX'), roles.flatMap(roleRows));

export const renderTokens = (colors: Colors, tokens: readonly TokenView[]): Promise<string> =>
  renderTable(
    colors,
    columns('ID', 'NAME', 'ROLES', 'CREATED', 'EXPIRES'),
    tokens.map(({ id, name, roles, created, expires }) => [
      id,
      name,
      roles.join(',') || '-',
      created,
      expires ?? 'never',
    ]),
  );

export function renderIdentity({ auth_enabled, id, name, roles, expires, grants }: IdentityView): string {
  if (!auth_enabled) return 'authentication is off: every caller has the admin role';
  return [
    `token:    ${name} (${id ?? "from the node's token file"})`,
    `roles:    ${roles.join(', ') || '-'}`,
    `expires:  ${expires ?? 'never'}`,
    ...grants.map((grant) => `grant:    ${grant.access} ${prefixText(grant)}`),
  ].join('\n');
}
