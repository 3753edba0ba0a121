/** Shows when a key expires, and when it will after an edit. */
import { parseTypedDuration } from '../../api/text/duration.ts';
import { relativeText, UNKNOWN } from '../lib/format.ts';
import { Time } from '../ui/indicators.tsx';
import { Facts } from '../ui/layout.tsx';
import type { StoredKey } from './live-key.ts';

export function Expiry({ stored: { lease, expiresAtMs } }: { stored: StoredKey }) {
  if (lease !== undefined) return 'with its lease';
  return expiresAtMs === null ? 'never' : <Time at={expiresAtMs} />;
}

/** `ttl` is the typed text, or undefined if the key keeps its expiry. */
export function ExpiryChange({ current, ttl }: { current: StoredKey | null; ttl: string | undefined }) {
  const now = current === null ? undefined : <Expiry stored={current} />;
  const after = ttl === undefined ? (now ?? 'never') : typedExpiryText(ttl);
  return <Facts facts={{ 'Current expiry': now, 'Expiry after saving': after }} />;
}

function typedExpiryText(ttl: string): string {
  if (ttl.trim() === '') return 'never';
  const ttlMs = parseTypedDuration(ttl);
  return ttlMs === null ? UNKNOWN : relativeText(ttlMs);
}
