/** Renders roles and tokens. */
import type { AccessChanges, Grant, IdentityView, Limits, RoleView, TokenView } from '../../client/index.ts';
import type { Colors } from '../common/output.ts';
import { byteText, printable } from './format.ts';
import { renderTable } from './table.ts';

const BUILT_IN: Readonly<Record<string, string>> = {
  admin: 'everything',
  monitor: 'cluster state and metrics',
  backup: 'taking backups',
};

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

/** An import's roles and tokens have an outcome, which gets a last column. */
type Listed<T> = T & { readonly outcome?: AccessChanges['roles'][number]['outcome'] };

const OUTCOMES = {
  added: 'added',
  unchanged: 'already present',
  replaced: "replaced the cluster's",
  kept: "skipped: the cluster's differs",
  revoked: 'skipped: revoked',
  expired: 'skipped: expired',
};

function renderListed<T>(
  colors: Colors,
  titles: string[],
  items: readonly Listed<T>[],
  rowsOf: (item: T) => string[][],
) {
  const rows = items.flatMap((item) =>
    rowsOf(item).map((row) => (item.outcome ? [...row, OUTCOMES[item.outcome]] : row)),
  );
  return renderTable(colors, items[0]?.outcome ? [...titles, 'OUTCOME'] : titles, rows);
}

export const renderRoles = (colors: Colors, roles: readonly Listed<RoleView>[]): Promise<string> =>
  renderListed(colors, ['ROLE', 'ACCESS', 'PREFIX'], roles, roleRows);

export const renderTokens = (colors: Colors, tokens: readonly Listed<TokenView>[]): Promise<string> =>
  renderListed(colors, ['ID', 'NAME', 'ROLES', 'CREATED', 'EXPIRES'], tokens, (token: TokenView) => [
    [token.id, token.name, token.roles.join(',') || '-', token.created, token.expires ?? 'never'],
  ]);

/** Returns `summary`, followed by the roles and tokens of a backup if it has any. */
export async function withAccess(
  colors: Colors,
  summary: string,
  access: { readonly roles: readonly Listed<RoleView>[]; readonly tokens: readonly Listed<TokenView>[] } | null,
): Promise<string> {
  const parts = [summary];
  if (access?.roles.length) parts.push(await renderRoles(colors, access.roles));
  if (access?.tokens.length) parts.push(await renderTokens(colors, access.tokens));
  return parts.map((part) => part.trimEnd()).join('\n\n');
}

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
