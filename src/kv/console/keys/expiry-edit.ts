/** Decides what the TTL field of the key editor means. */
import { leaseTtlMs } from '../../api/data/leases.ts';
import { formatDuration } from '../../api/text/duration.ts';
import { ttlText } from '../lib/ttl.ts';

interface Expiring {
  readonly lease?: string | undefined;
  readonly expiresAtMs: number | null;
}

/** The text that the field shows until the user types. */
export const remainingTtl = (stored: Expiring | null, nowMs: number): string =>
  stored?.expiresAtMs ? ttlText(stored.expiresAtMs - nowMs) : '';

/**
 * Returns the typed text, or undefined if it asks for no change. An empty field removes only a TTL that it has shown.
 * Otherwise, typing and deleting a character would remove a TTL that another writer sets later.
 */
export function requestedTtl(typed: string, shown: Expiring | null): string | undefined {
  const hasOwnTtl = shown !== null && shown.expiresAtMs !== null && shown.lease === undefined;
  return typed.trim() === '' && !hasOwnTtl ? undefined : typed;
}

/** The TTL with which a key that is gone is created again. Without one, it would return as a permanent key. */
export const formerTtl = (base: Expiring | null, shownTtl: string): string =>
  base?.lease === undefined ? shownTtl : formatDuration(leaseTtlMs(base.lease));
