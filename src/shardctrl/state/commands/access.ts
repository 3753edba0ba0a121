/** Commands that change roles and tokens. See docs/design/access-control.md. */
import * as z from 'zod';
import {
  BACKUP_ROLE,
  hasAppendGrant,
  type ImportOutcome,
  isExpiredToken,
  MAX_ACCESS_BYTES,
  roleSchema,
  type StoredRole,
  type StoredToken,
  tokenId,
  tokenSchema,
  usesBuiltInBackupRole,
} from '../../model/access.ts';
import { FIRST_LEVEL, LEVEL_2, LEVEL_6 } from '../../model/feature-level.ts';
import type { ControllerState } from '../controller-state.ts';
import { defineCommand, type EntryContext, field } from './define.ts';
import type { ControllerResult } from './result.ts';

const isBuiltInRole = ({ access, level }: ControllerState, name: string): boolean =>
  name === 'admin' || name === 'monitor' || (name === BACKUP_ROLE && level >= LEVEL_2 && !access.roles.has(name));

const builtIn = (name: string) => ({ kind: 'nothing', detail: `the role ${name} is built in` }) as const;

const entries = { roles: z.array(roleSchema).readonly(), tokens: z.array(tokenSchema).readonly() };

interface Entries {
  readonly roles: readonly StoredRole[];
  readonly tokens: readonly StoredToken[];
  readonly dryRun?: boolean;
  /** Lets `roles` shadow the built-in role `backup`. */
  readonly mayShadow?: boolean;
}

/** Stores all of the roles and tokens or none, replacing any with the same name or id. Drops expired tokens. */
function store(
  state: ControllerState,
  { roles, tokens, dryRun, mayShadow }: Entries,
  { timestampMs, unixMs }: EntryContext,
): ControllerResult {
  const { access } = state;
  const reserved = roles.find(({ name }) => isBuiltInRole(state, name) && !(mayShadow && name === BACKUP_ROLE));
  if (reserved !== undefined) return builtIn(reserved.name);
  const added = new Set(roles.map(({ name }) => name));
  const exists = (name: string): boolean => isBuiltInRole(state, name) || added.has(name) || access.roles.has(name);
  const unknown = tokens.flatMap((token) => token.roles).find((name) => !exists(name));
  if (unknown !== undefined) return { kind: 'unknown_role', role: unknown };
  const fits = (): boolean => access.roles.bytesWith(roles) + access.tokens.bytesWith(tokens) <= MAX_ACCESS_BYTES;
  // Clocks that are set far ahead may be corrected later. Unless space is short, cluster time must agree as well.
  const nowMs = fits() ? Math.min(timestampMs, unixMs) : unixMs;
  const expired = access.tokens.all().filter((token) => isExpiredToken(token, nowMs));
  for (const { hash } of expired) access.tokens.delete(tokenId(hash));
  if (state.level >= LEVEL_6) access.keepRoles(expired, timestampMs);
  if (!fits()) {
    return { kind: 'nothing', detail: `roles and tokens would exceed ${MAX_ACCESS_BYTES} bytes; delete unused ones` };
  }
  if (dryRun) return { kind: 'ok' };
  for (const role of roles) access.roles.put(role);
  for (const token of tokens) access.tokens.put(token);
  return { kind: 'ok' };
}

const levelOf = ({ roles }: Entries): number => (hasAppendGrant(roles) ? LEVEL_6 : FIRST_LEVEL);

export const putAccess = defineCommand('put_access', entries, (state, command, entry) => store(state, command, entry), {
  level: levelOf,
});

/** Explains why an import would give a stored role's grants to tokens of the built-in role `backup`, or returns null. */
function backupRoleConflict(cluster: Entries, imported: Entries): string | null {
  const shadows = (a: Entries, b: Entries): boolean =>
    a.roles.some(({ name }) => name === BACKUP_ROLE) && usesBuiltInBackupRole(b.roles, b.tokens);
  if (shadows(imported, cluster)) {
    return 'cannot import a role named backup while tokens have the built-in role; revoke those tokens first';
  }
  return shadows(cluster, imported)
    ? "cannot import tokens of the built-in role backup; delete the cluster's own role of that name first"
    : null;
}

/** Both values come from the same schema, so their properties have the same order. */
const isSame = (a: object, b: object): boolean => JSON.stringify(a) === JSON.stringify(b);

/**
 * Adds roles and tokens from another cluster or a backup. It never revives a revoked token, and never changes a stored
 * one, which could return a role that was taken from it. With `keepUsedRoles`, stored tokens also keep their grants.
 */
export const importAccess = defineCommand(
  'import_access',
  { ...entries, keepUsedRoles: z.boolean(), dryRun: z.boolean() },
  (state, { roles, tokens, keepUsedRoles, dryRun }, entry) => {
    const { access } = state;
    const nowMs = Math.min(entry.timestampMs, entry.unixMs);
    const valid = access.tokens.all().filter((token) => !isExpiredToken(token, nowMs));
    const used = new Set(valid.flatMap((token) => token.roles));
    const ofRoles = roles.map((role): ImportOutcome => {
      const stored = access.roles.get(role.name);
      if (stored === undefined) return 'added';
      if (isSame(stored, role)) return 'unchanged';
      return keepUsedRoles && used.has(role.name) ? 'kept' : 'replaced';
    });
    const ofTokens = tokens.map((token): ImportOutcome => {
      const stored = access.tokens.get(tokenId(token.hash));
      if (stored !== undefined) return isSame(stored, token) ? 'unchanged' : 'kept';
      if (access.wasRevoked(tokenId(token.hash))) return 'revoked';
      return isExpiredToken(token, nowMs) ? 'expired' : 'added';
    });
    const changes = {
      roles: roles.filter((_, i) => ofRoles[i] !== 'kept'),
      tokens: tokens.filter((_, i) => ofTokens[i] === 'added'),
    };
    const conflict = backupRoleConflict({ roles: access.roles.all(), tokens: valid }, { ...changes, roles });
    if (conflict !== null && state.level >= LEVEL_2) return { kind: 'nothing', detail: conflict };
    const result = store(state, { ...changes, dryRun, mayShadow: true }, entry);
    return result.kind === 'ok' ? { kind: 'imported', roles: ofRoles, tokens: ofTokens } : result;
  },
  { level: levelOf },
);

/** Also takes the role from its tokens, so that a later role of the same name grants them nothing. */
export const deleteRole = defineCommand('delete_role', { name: field.name }, (state, { name }) => {
  const { access } = state;
  if (isBuiltInRole(state, name)) return builtIn(name);
  if (!access.roles.delete(name)) return { kind: 'unknown_role', role: name };
  for (const token of access.tokens.all().filter(({ roles }) => roles.includes(name))) {
    access.tokens.put({ ...token, roles: token.roles.filter((role) => role !== name) });
  }
  return { kind: 'ok' };
});

export const revokeToken = defineCommand('revoke_token', { id: field.name }, ({ access, level }, { id }, entry) => {
  const token = access.tokens.get(id);
  if (token !== undefined && level >= LEVEL_6) access.keepRoles([token], entry.timestampMs);
  return access.revoke(id) ? { kind: 'ok' } : { kind: 'unknown_token' };
});
