import { expect, it } from 'vitest';
import { NotSent } from '../../../../src/kv/client/index.ts';
import { NoUnsafeRetry } from './no-unsafe-retry.ts';

const lost = new Error('timed out');

it.each([
  [{}, new NotSent('rejected'), true],
  [{}, lost, false],
  [{ 'If-Match': '*' }, lost, false],
  [{ 'If-None-Match': '*' }, lost, false],
  [{ 'If-Match': '"7"' }, lost, true],
  [{ 'Idempotency-Key': 'a' }, lost, true],
])('retrying a write with %j after %s is safe: %s', async (headers, error, valid) => {
  const failed: string[] = [];
  const rule = new NoUnsafeRetry((what) => failed.push(what));
  for (const node of ['n1', 'n2']) {
    const result = Promise.reject(error);
    rule.sent({ method: 'PUT', url: `http://${node}/v1/kv/k`, headers, body: Buffer.from('v'), timeoutMs: 1 }, result);
    await Promise.allSettled([result]);
  }
  expect(failed.length === 0).toBe(valid);
});
