/** The rate limit on denials in the audit log. */
import { expect, it } from 'vitest';
import { AuditLog } from '../../../src/kv/auth/audit-log.js';
import { SimClock, SimScheduler } from '../../support/clock.js';

it('limits denials per source and in total, reports the rest as a count, and drops no admin request', async () => {
  const scheduler = new SimScheduler();
  const lines: object[] = [];
  const log = new AuditLog(new SimClock(scheduler), (_level, _text, fields) => lines.push(fields));
  const from = (address: string) => ({ address, method: 'GET', target: '/' });
  const deny = (address: string, id: string) =>
    log.denial({ id, name: null }, from(address), 'invalid_token', { code: 'unauthenticated', detail: '' });

  for (let i = 0; i < 500; i++) deny('noisy', `${i}`);
  expect(lines).toHaveLength(10);
  for (let i = 0; i < 500; i++) deny(`host-${i}`, 'x');
  expect(lines).toHaveLength(100);
  log.request({ id: null, name: 'root' }, from('noisy'), { status: 200, input: undefined, location: undefined });
  await scheduler.runFor(10_001);
  deny('noisy', 'again');
  expect(lines.slice(100)).toMatchObject([{ status: 200 }, { count: 900 }, { token_id: 'again' }]);
  expect(log.denials.invalid_token).toBe(1_001);
});
