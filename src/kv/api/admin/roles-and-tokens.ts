/** Routes that manage roles and tokens, and describe the caller. */
import * as z from 'zod';
import { ACCESS_KINDS } from '../auth/access.ts';
import { idOfHash } from '../auth/token.ts';
import { MAX_DURATION_MS, MAX_KEY_BYTES } from '../limits/cluster-limits.ts';
import { decodeText } from '../text/base64.ts';
import { DURATION_PATTERN, parseDuration } from '../text/duration.ts';
import type { Routes } from './route.ts';
import { boundedArray, component, type Infer, integerIn, keyEncoding, named, strings, timestamp } from './schemas.ts';

const roleName = z
  .string()
  .regex(/^[A-Za-z0-9][A-Za-z0-9_.-]{0,63}$/, 'must be 1 to 64 letters, digits, dots, dashes or underscores');
const roleNames = boundedArray(roleName, 32);
const tokenName = z.string().regex(/^[ -~]{1,128}$/, 'must be 1 to 128 printable ASCII characters');

const grant = named(
  'Grant',
  z
    .strictObject({
      prefix: z.string().describe('The empty prefix covers all keys'),
      prefix_encoding: keyEncoding.exactOptional(),
      access: z.enum(ACCESS_KINDS).describe('`append` allows only appending to logs and reading them'),
    })
    .refine(
      ({ prefix, prefix_encoding }) => (decodeText(prefix, prefix_encoding)?.length ?? Infinity) <= MAX_KEY_BYTES,
      {
        path: ['prefix'],
        error: `must be valid in its encoding and at most ${MAX_KEY_BYTES} bytes`,
      },
    ),
);
export const MAX_GRANTS = 256;
const grants = boundedArray(grant, MAX_GRANTS);

const limits = named(
  'RoleLimits',
  z.strictObject({
    requests_per_second: integerIn(1, 1e9)
      .exactOptional()
      .describe('Requests on keys; each operation of a batch counts'),
    inflight_bytes: integerIn(65_536, 2 ** 40)
      .exactOptional()
      .describe('Memory for requests and unread responses'),
    watches: integerIn(0, 1e6).exactOptional().describe('Open watches'),
  }),
)
  .exactOptional()
  .describe("For each token on each node. The lowest value among a token's roles applies.");

const role = component('Role', { name: z.string(), grants, limits, built_in: z.boolean() });

const token = component('Token', {
  id: z.string(),
  name: z.string(),
  roles: strings,
  created: timestamp,
  expires: timestamp.nullable(),
});

const newToken = component('NewToken', { ...token.shape, token: z.string().describe('The secret; shown only once') });

const ttl = z
  .string()
  .refine((text) => (parseDuration(text) ?? Infinity) <= MAX_DURATION_MS, 'must be a duration like "30d", up to 36500d')
  .meta({ pattern: DURATION_PATTERN.source });

const unixMs = integerIn(0, Date.UTC(9999, 0));

/** With two entries of one name, a listing could show one while the other takes effect. */
const areDistinct = (names: readonly string[]): boolean => new Set(names).size === names.length;

export const accessSnapshot = component('AccessSnapshot', {
  roles: boundedArray(z.strictObject({ name: roleName, grants, limits })).refine(
    (roles) => areDistinct(roles.map(({ name }) => name)),
    'must have distinct names',
  ),
  tokens: boundedArray(
    z.strictObject({
      hash: z.string().regex(/^[0-9a-f]{64}$/, 'must be a SHA-256 hash in lower-case hexadecimal'),
      name: tokenName,
      roles: roleNames,
      created_ms: unixMs,
      expires_ms: unixMs.nullable(),
    }),
  ).refine((tokens) => areDistinct(tokens.map((each) => idOfHash(each.hash))), 'must have distinct ids'),
});

const outcome = z
  .enum(['added', 'unchanged', 'replaced', 'kept', 'revoked', 'expired'])
  .describe('`kept`: the cluster has a different one, and keeps it. Revoked and expired tokens are skipped.');

const imported = component('ImportedAccess', {
  roles: z.int().describe('The number of roles that are now as in the request'),
  tokens: z.int().describe('The number of tokens that are now as in the request'),
  changes: z.object({
    roles: z.array(z.object({ ...role.shape, outcome })),
    tokens: z.array(z.object({ ...token.shape, outcome })),
  }),
});

const identity = component('Identity', {
  auth_enabled: z.boolean().describe('If false, every caller has the admin role'),
  id: z.string().nullable().describe('Null for a token from a file'),
  name: z.string(),
  roles: strings,
  expires: timestamp.nullable(),
  grants: z.array(grant).describe('The grants of all roles'),
  limits,
  admin: z.boolean(),
  monitor: z.boolean().describe('May read the cluster state and metrics'),
});

const oneRole = { path: '/v1/admin/roles/{name}', params: z.object({ name: roleName }) } as const;
const oneToken = { path: '/v1/admin/tokens/{id}', params: z.object({ id: z.string().min(1).max(64) }) } as const;

export const accessRoutes = {
  whoami: {
    method: 'GET',
    path: '/v1/whoami',
    summary: "Describe the caller's token and rights",
    permission: 'authenticated',
    response: identity,
  },
  roles: {
    method: 'GET',
    path: '/v1/admin/roles',
    summary: 'List the roles',
    permission: 'admin',
    response: component('Roles', { roles: z.array(role) }),
  },
  role: { method: 'GET', ...oneRole, summary: 'Get a role', permission: 'admin', response: role },
  putRole: {
    method: 'PUT',
    ...oneRole,
    summary: 'Create a role, or replace its grants and limits',
    permission: 'admin',
    audit: 'body',
    body: z.strictObject({ grants, limits }),
    response: role,
  },
  deleteRole: {
    method: 'DELETE',
    ...oneRole,
    summary: 'Delete a role and take it from all tokens',
    permission: 'admin',
    response: component('DeletedRole', { name: z.string(), deleted: z.literal(true) }),
  },
  tokens: {
    method: 'GET',
    path: '/v1/admin/tokens',
    summary: 'List the valid tokens, oldest first, without their secrets',
    permission: 'admin',
    response: component('Tokens', { tokens: z.array(token) }),
  },
  token: {
    method: 'GET',
    ...oneToken,
    summary: 'Get a token without its secret',
    permission: 'admin',
    response: token,
  },
  createToken: {
    method: 'POST',
    path: '/v1/admin/tokens',
    summary: 'Create a token',
    permission: 'admin',
    audit: 'body',
    body: z.strictObject({
      name: tokenName.describe('Appears in the audit log; need not be unique'),
      roles: roleNames.refine((names) => names.length > 0, 'must name at least one role').meta({ minItems: 1 }),
      ttl: ttl.optional().describe('Default: no expiry'),
    }),
    response: newToken,
    status: 201,
    location: ({ id }: TokenView) => `/v1/admin/tokens/${id}`,
  },
  revokeToken: {
    method: 'DELETE',
    ...oneToken,
    summary: 'Revoke a token and end its watches',
    permission: 'admin',
    response: component('RevokedToken', { id: z.string(), deleted: z.literal(true) }),
  },
  exportAccess: {
    method: 'GET',
    path: '/v1/admin/access',
    summary: 'Export the roles and token hashes',
    permission: 'backup',
    response: accessSnapshot,
  },
  importAccess: {
    method: 'PUT',
    path: '/v1/admin/access',
    summary: 'Add exported roles and tokens, except revoked tokens; replace roles with the same name',
    permission: 'admin',
    body: z.strictObject({
      ...accessSnapshot.shape,
      keep_used_roles: z.boolean().default(false).describe('Do not replace a role that a token of this cluster has'),
      dry_run: z.boolean().default(false).describe('Only report what would change'),
    }),
    // Fits the 2 MiB of roles and tokens that the controller can store.
    bodyLimits: { bytes: 4 * 1024 * 1024, values: 500_000 },
    response: imported,
  },
} as const satisfies Routes;

export type IdentityView = Infer<typeof identity>;
export type RoleView = Infer<typeof role>;
export type TokenView = Infer<typeof token>;
export type NewTokenView = Infer<typeof newToken>;
export type AccessSnapshot = Infer<typeof accessSnapshot>;
export type AccessChanges = Infer<typeof imported>['changes'];
