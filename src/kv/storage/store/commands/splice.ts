/**
 * The `splice` command: replaces the middle of a value, and keeps the key's content type and its expiry or lease. It has
 * the effect of a `put`, but only the changed bytes pass through the network and the log.
 *
 *   payload := head_bytes:u32 tail_bytes:u32 middle
 */

import { ByteReader } from '../../../../raft/byte-reader.ts';
import { LEVEL_5 } from '../../../../shardctrl/index.ts';
import type { SpliceCommand } from '../../../api/data/keys.ts';
import { ByteWriter } from '../../../api/format/byte-writer.ts';
import { defineWrite } from './write.ts';

export const splice = defineWrite<SpliceCommand>({
  kind: 'splice',
  tag: 57,
  level: LEVEL_5,
  results: ['stored'],
  addsData: true,
  payload: ({ headBytes, tailBytes, middle }) => new ByteWriter().u32(headBytes).u32(tailBytes).raw(middle).done(),
  build(key, condition, idempotency, payload) {
    const reader = new ByteReader(payload);
    const [headBytes, tailBytes] = [reader.u32('head'), reader.u32('tail')];
    const middle = reader.raw(reader.remaining, 'middle');
    return { kind: 'splice', key, headBytes, tailBytes, middle, condition, idempotency };
  },
  apply(key, { headBytes, tailBytes, middle }) {
    const old = key.read();
    if (old === null || headBytes + tailBytes > old.value.length)
      return { kind: 'precondition_failed', revision: key.revision };
    const { value, contentType, expiresMs, lease } = old;
    const pieces = [value.subarray(0, headBytes), middle, value.subarray(value.length - tailBytes)];
    const revision = key.put(pieces, contentType, expiresMs, lease);
    return { kind: 'stored', created: false, revision, version: key.version };
  },
});
