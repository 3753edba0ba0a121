/** Shows that the comparison of events with writes detects each kind of difference. */
import { expect, it } from 'vitest';
import { type Change, checkEvents } from '../../src/kv/chaos/client-workloads/watch.js';

const first: Change = { key: 'k', value: 'a', revision: '1', version: 1 };
const second: Change = { key: 'k', value: 'b', revision: '5', version: 2 };
const deleted: Change = { key: 'k', value: null, revision: '9', version: 0 };

it('accepts a write without a response whether or not it happened', () => {
  expect(checkEvents([first, second, deleted], [first, deleted], [second])).toBeNull();
  expect(checkEvents([first, deleted], [first, deleted], [second])).toBeNull();
});

it.each([
  ['a duplicate', [first, first, second], 'arrived after revision 1'],
  ['a gap', [second], 'an event before k = b'],
  ['a lost last event', [first], 'no event for k = b'],
  ['an event without a write', [first, second, deleted], 'never committed'],
])('reports %s', (_, events, message) => expect(checkEvents(events, [first, second], [])).toContain(message));
