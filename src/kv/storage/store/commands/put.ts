/** The `put` command: stores a value, replacing the key's content type and expiry. */
import type { PutCommand } from '../../../api/keys.js';
import { defineWrite } from './write.js';

export const put = defineWrite<PutCommand>({
  kind: 'put',
  tag: 1,
  results: ['stored'],
  addsData: true,
  takesTtl: true,
  takesContentType: true,
  payload: (command) => command.value,
  build(key, condition, idempotency, value, ttlMs, contentType) {
    return { kind: 'put', key, value, contentType, ttlMs, condition, idempotency };
  },
  apply(key, { value, contentType, ttlMs }) {
    const created = key.revision === null;
    const revision = key.put(value, contentType, key.expiryFor(ttlMs));
    return { kind: 'stored', created, revision, version: key.version };
  },
});
