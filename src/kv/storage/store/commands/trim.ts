/**
 * The `trim` command, which discards the change history up to a log index.
 *
 *   body := floor:f64
 */
import { defineCommand } from './definition.ts';

export const trim = defineCommand<{ readonly kind: 'trim'; readonly floor: number }, { readonly kind: 'ok' }>({
  kind: 'trim',
  tag: 35,
  results: ['ok'],
  ignoresTimestamp: true,
  write: (writer, { floor }) => writer.f64(floor),
  read: (reader) => ({ floor: reader.count('floor') }),
  load: ({ history, clockMs }, { floor }, pins) => pins.attempt(() => history.locateTrim(floor, clockMs)),
  apply(state, { floor }) {
    state.history.trim(floor, state.clockMs);
    return { kind: 'ok' };
  },
});
