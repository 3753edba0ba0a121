/** The `put` command: stores a value, replacing the key's content type and, unless told to keep it, its expiry or lease. */

import { FIRST_LEVEL } from '../../../../shardctrl/index.ts';
import type { PutCommand } from '../../../api/data/keys.ts';
import { defineWrite, expiryTime } from './write.ts';

export const put = defineWrite<PutCommand>({
  kind: 'put',
  tag: 1,
  level: FIRST_LEVEL,
  results: ['stored'],
  addsData: true,
  takesTtl: true,
  takesContentType: true,
  payload: (command) => command.value,
  build(key, condition, idempotency, value, ttlMs, contentType, lease) {
    const command = { kind: 'put', key, value, contentType, ttlMs, condition, idempotency } as const;
    return lease === undefined ? command : { ...command, lease };
  },
  apply(key, command) {
    const created = key.revision === null;
    const kept = command.keepsExpiry ? key.read() : null;
    const expiresMs = kept?.expiresMs ?? expiryTime(command, key.clockMs);
    const revision = key.put(command.value, command.contentType, expiresMs, kept?.lease ?? command.lease);
    return { kind: 'stored', created, revision, version: key.version };
  },
});
