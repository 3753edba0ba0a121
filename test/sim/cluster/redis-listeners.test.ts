import { expect, it } from 'vitest';
import { openGate } from './redis-listeners.ts';

it('lets a simulated connection run however much real time has been spent', () => {
  const { anonymous: turns } = openGate().clients.scheduler;
  turns.spend(60_000);
  expect(turns.tryBegin(0)).toBe(true);
});
