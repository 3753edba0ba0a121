/** The `delete` command: removes a key. */

import { FIRST_LEVEL } from '../../../../shardctrl/index.ts';
import type { DeleteCommand, WriteResult } from '../../../api/data/keys.ts';
import { refuseCounter } from './log-protection.ts';
import { defineWrite } from './write.ts';

const MISSING: WriteResult = { kind: 'missing' };

export const deleteKey = defineWrite<DeleteCommand>({
  kind: 'delete',
  tag: 2,
  level: FIRST_LEVEL,
  results: ['deleted', 'missing'],
  addsData: false,
  build: (key, condition, idempotency) => ({ kind: 'delete', key, condition, idempotency }),
  refuseLogChange: refuseCounter,
  apply(key) {
    const revision = key.delete();
    return revision === null ? MISSING : { kind: 'deleted', revision };
  },
});
