/**
 * The `mark` command: picks the log index at which replicas take a verification checkpoint. It changes no state, not
 * even the clock.
 *
 *   body := length:u16 ascii
 */

import { DecodeError } from '../../../../raft/byte-reader.js';
import { defineCommand } from '../commands/definition.js';

export interface MarkCommand {
  readonly kind: 'mark';
  /** Identifies the checkpoint: 1 to 200 visible ASCII characters. */
  readonly token: string;
}

const TOKEN = /^[\x21-\x7e]{1,200}$/;

export const mark = defineCommand<MarkCommand, { readonly kind: 'marked'; readonly index: number }>({
  kind: 'mark',
  tag: 7,
  results: ['marked'],
  ignoresTimestamp: true,
  write(writer, { token }) {
    if (!TOKEN.test(token)) throw new Error('invariant: invalid mark token');
    writer.bytes16(Buffer.from(token, 'latin1'));
  },
  read(reader) {
    const token = reader.bytes16('mark').toString('latin1');
    if (!TOKEN.test(token)) throw new DecodeError('has an invalid mark');
    return { token };
  },
  apply(state, { token }, index) {
    state.onMark?.(token, index);
    return { kind: 'marked', index };
  },
});
