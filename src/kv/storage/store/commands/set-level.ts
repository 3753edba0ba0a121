/**
 * The `set_level` command: raises the shard's feature level. It is proposed only once every node supports that level.
 *
 *   body := level:u8
 */

import { defineCommand } from './definition.ts';

export const setLevel = defineCommand<{ readonly kind: 'set_level'; readonly level: number }, { readonly kind: 'ok' }>({
  kind: 'set_level',
  tag: 18,
  results: ['ok'],
  ignoresTimestamp: true,
  write: (writer, { level }) => writer.u8(level),
  read: (reader) => ({ level: reader.u8('level') }),
  apply(state, { level }) {
    state.level = Math.max(state.level, level);
    return { kind: 'ok' };
  },
});
