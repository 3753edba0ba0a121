/** The `delete` command: removes a key. */
import type { DeleteCommand, WriteResult } from '../../../api/data/keys.js';
import { defineWrite } from './write.js';

const MISSING: WriteResult = { kind: 'missing' };

export const deleteKey = defineWrite<DeleteCommand>({
  kind: 'delete',
  tag: 2,
  results: ['deleted', 'missing'],
  build: (key, condition, idempotency) => ({ kind: 'delete', key, condition, idempotency }),
  apply(key) {
    const revision = key.delete();
    return revision === null ? MISSING : { kind: 'deleted', revision };
  },
});
