/**
 * The `set_read_only` command: replaces the shard's list of read-only prefixes, unless it already has a newer one.
 *
 *   body := read_only_list    -- see read-only-table.ts
 */

import { LEVEL_6, type ReadOnlyList } from '../../../../shardctrl/index.ts';
import { readReadOnlyList, writeReadOnlyList } from '../state/read-only-table.ts';
import { defineCommand } from './definition.ts';

interface SetReadOnlyCommand {
  readonly kind: 'set_read_only';
  readonly list: ReadOnlyList;
}

export const setReadOnly = defineCommand<SetReadOnlyCommand, { readonly kind: 'ok' }>({
  kind: 'set_read_only',
  tag: 60,
  level: LEVEL_6,
  results: ['ok'],
  ignoresTimestamp: true,
  write: (writer, { list }) => writeReadOnlyList(writer, list),
  read: (reader) => ({ list: readReadOnlyList(reader) }),
  apply(state, { list }) {
    state.readOnly.merge(state.rows, list);
    return { kind: 'ok' };
  },
});
