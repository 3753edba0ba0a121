/** The `touch` command: replaces or removes a key's expiry and keeps its value. It takes a new revision. */

import { FIRST_LEVEL } from '../../../../shardctrl/index.ts';
import type { TouchCommand } from '../../../api/data/keys.ts';
import { defineWrite, expiryTime } from './write.ts';

export const touch = defineWrite<TouchCommand>({
  kind: 'touch',
  tag: 21,
  level: FIRST_LEVEL,
  results: ['touched', 'missing'],
  addsData: false,
  takesTtl: true,
  build: (key, condition, idempotency, _payload, ttlMs) => ({ kind: 'touch', key, ttlMs, condition, idempotency }),
  apply(key, command) {
    const old = key.read();
    if (old === null) return { kind: 'missing' };
    const revision = key.put(old.value, old.contentType, expiryTime(command, key.clockMs), undefined, 'touch');
    return { kind: 'touched', revision, version: key.version };
  },
});
