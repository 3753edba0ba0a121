/** The `touch` command: replaces a key's expiry and keeps its value. Like any write, it takes a new revision. */
import type { TouchCommand } from '../../../api/keys.js';
import { defineWrite } from './write.js';

export const touch = defineWrite<TouchCommand>({
  kind: 'touch',
  tag: 21,
  results: ['touched', 'missing'],
  takesTtl: true,
  build: (key, condition, idempotency, _payload, ttlMs) => ({ kind: 'touch', key, ttlMs, condition, idempotency }),
  apply(key, { ttlMs }) {
    const old = key.read();
    if (old === null) return { kind: 'missing' };
    const revision = key.put(old.value, old.contentType, key.expiryFor(ttlMs));
    return { kind: 'touched', revision, version: key.version };
  },
});
