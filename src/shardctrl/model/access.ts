/** The roles and token hashes that the controller stores. Property names are part of the row and backup formats. */
import * as z from 'zod';

/** Limit on the JSON of all roles and tokens, which every node fetches after a change. About 10,000 tokens. */
export const MAX_ACCESS_BYTES = 2 * 1024 * 1024;

/** Limit on the JSON of the former tokens, beyond which the oldest are forgotten. About 15,000 tokens. */
export const MAX_FORMER_TOKEN_BYTES = 1024 * 1024;

/** Built in from feature level 2 on. Release 0.3.0 did not reserve the name, so a stored role can shadow it. */
export const BACKUP_ROLE = 'backup';

/** True if a token has the role `backup`, and none of `roles` shadows the built-in role. */
export const usesBuiltInBackupRole = (roles: readonly StoredRole[], tokens: readonly StoredToken[]): boolean =>
  tokens.some((token) => token.roles.includes(BACKUP_ROLE)) && !roles.some((role) => role.name === BACKUP_ROLE);

const name = z.string().min(1).max(128);

const grantSchema = z.object({
  prefix: z.string(),
  prefix_encoding: z.enum(['utf8', 'base64']).exactOptional(),
  access: z.enum(['read', 'readwrite', 'append']),
});

const limit = z.int().nonnegative().exactOptional();
const limitsSchema = z.object({ requests_per_second: limit, inflight_bytes: limit, watches: limit });

export const roleSchema = z.object({
  name,
  grants: z.array(grantSchema).readonly(),
  limits: limitsSchema.exactOptional(),
});

export const tokenSchema = z.object({
  /** SHA-256 of the secret. */
  hash: z.string().regex(/^[0-9a-f]{64}$/),
  name,
  roles: z.array(name).readonly(),
  created_ms: z.int(),
  expires_ms: z.int().nullable(),
});

export type StoredRole = z.output<typeof roleSchema>;
export type StoredToken = z.output<typeof tokenSchema>;

/** The grant `append` needs feature level 6. Release 0.7.0 would take it for `read`, or fail to decode it. */
export const hasAppendGrant = (roles: readonly StoredRole[]): boolean =>
  roles.some(({ grants }) => grants.some(({ access }) => access === 'append'));

/** A token that was revoked or has expired. Its roles decide who may go on using its leases and idempotency keys. */
export interface FormerToken {
  readonly id: string;
  readonly roles: readonly string[];
  readonly removed_ms: number;
}

/** What an import does with a role or token. `kept` means that the cluster has a different one, and keeps that. */
export type ImportOutcome = 'added' | 'unchanged' | 'replaced' | 'kept' | 'revoked' | 'expired';

export interface AccessTable {
  /** A digest of the content. A counter could repeat after a recovery from lost quorum. */
  readonly version: string;
  readonly roles: readonly StoredRole[];
  readonly tokens: readonly StoredToken[];
  /** Recorded from feature level 6 on. */
  readonly formerTokens?: readonly FormerToken[];
}

/** The id derives from the secret, so that the audit log can name a token that is no longer stored. */
export const tokenId = (hash: string): string => hash.slice(0, 16);

export const isExpiredToken = (token: StoredToken, nowMs: number): boolean =>
  token.expires_ms !== null && nowMs >= token.expires_ms;
