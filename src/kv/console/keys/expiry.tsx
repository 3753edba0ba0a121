/** Shows when a key expires. */
import { Time } from '../ui/indicators.tsx';
import type { StoredKey } from './live-key.ts';

export function Expiry({ stored: { lease, expiresAtMs } }: { stored: StoredKey }) {
  if (lease !== undefined) return 'with its lease';
  return expiresAtMs === null ? 'never' : <Time at={expiresAtMs} />;
}
