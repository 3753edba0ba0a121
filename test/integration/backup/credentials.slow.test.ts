/** What a continuous backup does while the storage rejects its credentials. */
import { expect, it, vi } from 'vitest';
import { CredentialsError } from '../../../src/kv/tools/backup/archive/target.ts';
import { setUp } from './follow-helpers.ts';

const REJECTED = new CredentialsError('the token has expired');

it('outlasts short rejections, and fails after a long one', async () => {
  const { cluster, storage, follow, next } = await setUp();
  const { done } = follow({ intervalMs: 5_000 });
  for (let i = 0; i < 2; i++) {
    await next();
    const get = vi.spyOn(storage, 'get').mockRejectedValue(REJECTED);
    await cluster.scheduler.runFor(25_000);
    get.mockRestore();
  }
  await next();
  vi.spyOn(storage, 'put').mockRejectedValue(REJECTED);
  await expect(cluster.settle(done, 45_000)).rejects.toThrow(
    'giving up after 30 s without valid credentials for the storage: the token has expired',
  );
});

it('keeps writing points if the credentials only may not delete', async () => {
  const { cluster, storage, logs, follow, next } = await setUp();
  vi.spyOn(storage, 'remove').mockRejectedValue(REJECTED);
  follow({ intervalMs: 2_000, keepMs: 4_000 });
  await cluster.scheduler.runFor(50_000);
  expect(logs).toContain('old restore points were not deleted; will retry: the token has expired');
  await next();
});
