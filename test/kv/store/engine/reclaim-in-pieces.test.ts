/** Space is given back where there is little of it: a shard's tables must not all be written anew before the first of them goes (F36). */
import { randomBytes } from 'node:crypto';
import { mkdtemp, rm } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { afterEach, expect, it } from 'vitest';
import { openLevelEngines } from '../../../../src/kv/store/engine/index.js';

const MIB = 1024 * 1024;
const ROWS = 1_536;
const VALUE_BYTES = MIB / 16;

let directory = '';
afterEach(() => rm(directory, { recursive: true, force: true }));

const keyOf = (row: number): Buffer => Buffer.from(`k${String(row).padStart(5, '0')}`);

it('takes little more space while it gives some back', { timeout: 120_000 }, async () => {
  directory = await mkdtemp(join(tmpdir(), 'reclaim-'));
  const engine = await (await openLevelEngines({ directory })).open('shard');
  // In no order, as clients write.
  for (let i = 0; i < ROWS; i++) await engine.write([{ key: keyOf((i * 7) % ROWS), value: randomBytes(VALUE_BYTES) }]);
  await engine.reclaim(Buffer.from([0x00]), Buffer.from([0xff]));
  const gone = Array.from({ length: ROWS / 8 }, (_, i) => keyOf(8 * i));
  for (const key of gone) await engine.write([{ key, value: null }]);
  const beforeBytes = await engine.sizeBytes();
  let mostBytes = 0;
  let done = false;
  const watch = async (): Promise<void> => {
    for (; !done; await sleep(2)) mostBytes = Math.max(mostBytes, await engine.sizeBytes());
  };
  const watching = watch();
  await engine.reclaim(Buffer.from([0x00]), Buffer.from([0xff]));
  done = true;
  await watching;
  const afterBytes = await engine.sizeBytes();
  await engine.close();
  expect(beforeBytes - afterBytes).toBeGreaterThan((ROWS / 8) * VALUE_BYTES * 0.9);
  expect(mostBytes - beforeBytes).toBeLessThan(48 * MIB);
});

it('waits for who reads an earlier state, and so holds on to its tables', async () => {
  directory = await mkdtemp(join(tmpdir(), 'reclaim-'));
  const engine = await (await openLevelEngines({ directory })).open('shard');
  for (let i = 0; i < 256; i++) await engine.write([{ key: keyOf(i), value: randomBytes(VALUE_BYTES) }]);
  await engine.flush();
  const view = engine.snapshot();
  await engine.write([{ key: keyOf(0), value: null }]);
  const beforeBytes = await engine.sizeBytes();
  const reclaimed = engine.reclaim(Buffer.from([0x00]), Buffer.from([0xff]));
  await sleep(1_000);
  expect((await engine.sizeBytes()) - beforeBytes).toBeLessThan(MIB);
  await view.close();
  await reclaimed;
  expect(await engine.sizeBytes()).toBeLessThan(beforeBytes);
  await engine.close();
});
