import { expect, it } from 'vitest';
import { CommittedChanges, WatchChecker } from './committed-changes.ts';

const put = (revision: number, value = 'v') => ({ event: 'put', key: 'k', revision: `${revision}`, value });
const SYNCED = { event: 'synced' };
const DELETE = { event: 'delete', key: 'k' };

it.each([
  ['a start at the request', true, [put(2), SYNCED, put(3), DELETE, put(5)]],
  ['a start before synced', true, [put(2), { event: 'reset' }, SYNCED, put(5)]],
  ['a stale initial state', false, [put(1), SYNCED, put(2), put(3), DELETE, put(5)]],
  ['a gap', false, [put(2), SYNCED, DELETE, put(5)]],
  ['a duplicate', false, [put(3), SYNCED, DELETE, DELETE, put(5)]],
  ['a wrong value', false, [SYNCED, put(5, 'other')]],
  ['a missing end', false, [put(3), SYNCED, DELETE]],
])('judges %s as valid: %s', (_, valid, events) => {
  const committed = new CommittedChanges();
  const value = Buffer.from('v');
  for (const revision of [1, 2, 1, 2]) committed.record('k', revision, value);
  const checker = new WatchChecker(committed, () => true, true);
  for (const written of [value, null, value, null]) committed.record('k', 3, written);
  committed.record('k', 5, value);
  expect(events.every((event) => checker.receive(event) === null) && checker.missing() === null).toBe(valid);
});
