import { expect, it, vi } from 'vitest';
import { EVENTS_KEPT } from '../../../../src/kv/api/limits/cluster-limits.ts';
import { EventLog, mergeEvents } from '../../../../src/kv/telemetry/monitor/event-log.ts';
import { SimClock, SimScheduler } from '../../../support/clock.ts';

const clock = new SimClock(new SimScheduler());

it('names groups, and keeps only public fields', () => {
  const log = vi.fn();
  const events = new EventLog('n1', clock, log);
  events.emit('error', 'differs', { group: 2, key: 'secret', cause: { key: 'secret' } });
  expect(log).toHaveBeenCalledWith('error', 'differs', expect.objectContaining({ group: 's2', key: 'secret' }));
  expect(events.recent().map(({ fields }) => fields)).toEqual([{ group: 's2' }]);
});

it('bounds the number and size of events', () => {
  const events = new EventLog('n1', clock, () => {});
  for (let i = 0; i <= EVENTS_KEPT; i++) events.emit('info', `${i}`.padEnd(10_000), {});
  events.emit('debug', 'not kept', {});
  expect(events.recent()).toHaveLength(EVENTS_KEPT);
  expect(events.recent()[0]!.message).toBe('1'.padEnd(500));
});

it('merges equal events only if they are close in time and from different nodes', () => {
  const at = (seconds: number, ...nodes: string[]) =>
    ({ time: new Date(seconds * 1_000).toISOString(), level: 'info', message: 'same', nodes, fields: {} }) as const;
  const merged = mergeEvents([at(2, 'n1'), at(3, 'n1'), at(1, 'n2'), at(9, 'n3')]);
  expect(merged).toEqual([at(9, 'n3'), at(3, 'n1'), at(1, 'n1', 'n2')]);
});
