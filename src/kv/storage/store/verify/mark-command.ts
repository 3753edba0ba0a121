/**
 * The `mark` command: picks the log index at which replicas take a verification checkpoint. It changes no state, not
 * even the clock.
 *
 *   body := length:u16 ascii
 */

import { DecodeError } from '../../../../raft/byte-reader.ts';
import { defineCommand } from '../commands/definition.ts';

export interface MarkCommand {
  readonly kind: 'mark';
  /** Identifies the checkpoint: 1 to 200 visible ASCII characters. */
  readonly checkpointId: string;
}

const CHECKPOINT_ID = /^[\x21-\x7e]{1,200}$/;

export const mark = defineCommand<MarkCommand, { readonly kind: 'marked'; readonly index: number }>({
  kind: 'mark',
  tag: 7,
  results: ['marked'],
  ignoresTimestamp: true,
  write(writer, { checkpointId }) {
    if (!CHECKPOINT_ID.test(checkpointId)) throw new Error('invariant: invalid checkpoint id');
    writer.bytes16(Buffer.from(checkpointId, 'latin1'));
  },
  read(reader) {
    const checkpointId = reader.bytes16('mark').toString('latin1');
    if (!CHECKPOINT_ID.test(checkpointId)) throw new DecodeError('has an invalid mark');
    return { checkpointId };
  },
  apply(state, { checkpointId }, index) {
    state.onMark?.(checkpointId, index);
    return { kind: 'marked', index };
  },
});
