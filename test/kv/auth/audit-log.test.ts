/** The rate limits on denials and rejections in the audit log. */
import { beforeEach, expect, it } from 'vitest';
import { AuditLog } from '../../../src/kv/auth/audit-log.ts';
import { createPrincipal } from '../../../src/kv/auth/principal.ts';
import { SimClock, SimScheduler } from '../../support/clock.ts';

let scheduler: SimScheduler;
let lines: object[];
let log: AuditLog;

beforeEach(() => {
  scheduler = new SimScheduler();
  lines = [];
  log = new AuditLog(new SimClock(scheduler), (_level, _text, fields) => lines.push(fields));
});

const from = (address: string, target = '/') => ({ address, method: 'GET', target });
const holder = (id: string, role: string) => createPrincipal({ id, name: 'same', roles: [role], expiresMs: null });
const deny = (address: string, id: string, target?: string) =>
  log.denial({ id, name: null }, from(address, target), 'invalid_token', { code: 'unauthenticated', detail: '' });

it('limits one address, reports the rest as a count, and starts again in the next window', async () => {
  for (let i = 0; i < 500; i++) deny('noisy', `${i}`, `/v1/kv/${i}`);
  expect(lines).toHaveLength(10);
  for (let i = 0; i < 500; i++) deny('noisy', `${i}`, '/v1/admin/tokens');
  expect(lines).toHaveLength(20);
  for (let i = 0; i < 500; i++) deny('noisy', `${i}`, `/v1/admin/${i}`);
  expect(lines).toHaveLength(110);
  await scheduler.runFor(10_001);
  deny('noisy', 'again');
  expect(lines.slice(110)).toMatchObject([{ count: 1_390 }, { token_id: 'again' }]);
  expect(log.denials.invalid_token).toBe(1_501);
});

it('keeps room for new addresses, and for tokens, during a flood from many addresses', () => {
  for (let i = 0; i < 5_000; i++) deny(`host-${i % 200}`, 'x');
  expect(lines).toHaveLength(1_000);
  deny('new', 'x');
  expect(lines).toHaveLength(1_001);
  for (let i = 0; i < 5_000; i++) deny(`other-${i}`, 'x');
  expect(lines).toHaveLength(2_000);
  log.rejection(holder('a', 'monitor'), from('host-1', '/v1/admin/x'), 404, 'not_found');
  expect(lines).toHaveLength(2_001);
});

it('limits each token by itself, and an admin not at all', () => {
  const origin = from('proxy', '/v1/admin/x');
  for (const token of [holder('a', 'monitor'), holder('b', 'monitor'), holder('c', 'admin')]) {
    for (let i = 0; i < 500; i++) log.rejection(token, origin, 404, 'not_found');
  }
  expect(lines).toHaveLength(10 + 10 + 500);
});
