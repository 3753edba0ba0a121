/** Renders roles and tokens. */
import type { Grant, IdentityView, Limits, RoleView, TokenView } from '../../client/index.js';
import type { Colors } from '../common/output.js';
import { byteText, printable } from './format.js';
import { renderTable } from './table.js';

const BUILT_IN: Readonly<Record<string, string>> = { admin: 'everything', monitor: 'cluster state and metrics' };

const columns = (...titles: string[]) => titles.map((title) => ({ title }));

const prefixText = ({ prefix, prefix_encoding }: Grant): string =>
  prefix === '' ? '(all keys)' : printable(Buffer.from(prefix, prefix_encoding));

function limitTexts({ requests_per_second: rate, inflight_bytes: bytes, watches }: Limits = {}): string[] {
  return [
    ...(rate === undefined ? [] : [`${rate} requests/s`]),
    ...(bytes === undefined ? [] : [`${byteText(bytes)} in flight`]),
    ...(watches === undefined ? [] : [`${watches} watches`]),
  ];
}

function roleRows({ name, grants, limits, built_in }: RoleView): string[][] {
  if (built_in) return [[name, 'built in', `(${BUILT_IN[name]})`]];
  const rows = [
    ...grants.map((grant) => [name, grant.access, prefixText(grant)]),
    ...limitTexts(limits).map((text) => [name, 'limit', `(${text})`]),
  ];
  return rows.length === 0 ? [[name, 'none', '-']] : rows;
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

export function renderIdentity({ auth_enabled, id, name, roles, expires, grants, limits }: IdentityView): string {
  if (!auth_enabled) return 'authentication is off: every caller has the admin role';
  return [
    `token:    ${name} (${id ?? "from the node's token file"})`,
    `roles:    ${roles.join(', ') || '-'}`,
    `expires:  ${expires ?? 'never'}`,
    ...grants.map((grant) => `grant:    ${grant.access} ${prefixText(grant)}`),
    ...limitTexts(limits).map((text) => `limit:    ${text}`),
  ].join('\n');
}
