/** Describes a stored or exported token without its hash. */
import type { AccessSnapshot, TokenView } from '../admin/roles-and-tokens.ts';
import { idOfHash } from './token.ts';

export const expiryText = (unixMs: number | null): string | null =>
  unixMs === null ? null : new Date(unixMs).toISOString();

export const tokenView = ({
  hash,
  name,
  roles,
  created_ms,
  expires_ms,
}: AccessSnapshot['tokens'][number]): TokenView => ({
  id: idOfHash(hash),
  name,
  roles,
  created: new Date(created_ms).toISOString(),
  expires: expiryText(expires_ms),
});
