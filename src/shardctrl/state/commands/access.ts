/** Commands that change roles and tokens. See docs/design/access-control.md. */
import * as z from 'zod';
import {
  ACCESS_BYTES_MAX,
  isBuiltInRole,
  isExpiredToken,
  roleSchema,
  tokenId,
  tokenSchema,
} from '../../model/access.js';
import { defineCommand, field } from './define.js';

const builtIn = (name: string) => ({ kind: 'nothing', detail: `the role ${name} is built in` }) as const;

/** Stores all of the roles and tokens or none, replacing any with the same name or hash. Drops expired tokens. */
export const putAccess = defineCommand(
  'put_access',
  { roles: z.array(roleSchema).readonly(), tokens: z.array(tokenSchema).readonly() },
  ({ access }, { roles, tokens }, { timestampMs, unixMs }) => {
    const reserved = roles.find(({ name }) => isBuiltInRole(name));
    if (reserved !== undefined) return builtIn(reserved.name);
    const added = new Set(roles.map(({ name }) => name));
    const exists = (name: string): boolean => isBuiltInRole(name) || added.has(name) || access.roles.has(name);
    const unknown = tokens.flatMap((token) => token.roles).find((name) => !exists(name));
    if (unknown !== undefined) return { kind: 'unknown_role', role: unknown };
    const fits = (): boolean => access.roles.bytesWith(roles) + access.tokens.bytesWith(tokens) <= ACCESS_BYTES_MAX;
    // Clocks that are set far ahead may be corrected later. Unless space is short, cluster time must agree as well.
    const nowMs = fits() ? Math.min(timestampMs, unixMs) : unixMs;
    for (const token of access.tokens.all()) {
      if (isExpiredToken(token, nowMs)) access.tokens.delete(tokenId(token.hash));
    }
    if (!fits()) {
      return { kind: 'nothing', detail: `roles and tokens would exceed ${ACCESS_BYTES_MAX} bytes; delete unused ones` };
    }
    for (const role of roles) access.roles.put(role);
    for (const token of tokens) access.tokens.put(token);
    return { kind: 'ok' };
  },
);

/** Also takes the role from its tokens, so that a later role of the same name grants them nothing. */
export const deleteRole = defineCommand('delete_role', { name: field.name }, ({ access }, { name }) => {
  if (isBuiltInRole(name)) return builtIn(name);
  if (!access.roles.delete(name)) return { kind: 'unknown_role', role: name };
  for (const token of access.tokens.all().filter(({ roles }) => roles.includes(name))) {
    access.tokens.put({ ...token, roles: token.roles.filter((role) => role !== name) });
  }
  return { kind: 'ok' };
});

export const revokeToken = defineCommand('revoke_token', { id: field.name }, ({ access }, { id }) =>
  access.tokens.delete(id) ? { kind: 'ok' } : { kind: 'unknown_token' },
);
