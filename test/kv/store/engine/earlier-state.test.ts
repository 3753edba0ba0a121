/**
 * LevelDB deletes replaced tables when it writes its next one. If those that an earlier state needed have filled the disk, clients may write
 * nothing more: then nothing would ever give the space back (F36).
 */
import { randomBytes } from 'node:crypto';
import { mkdtemp, rm } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { ClassicLevel } from 'classic-level';
import { afterEach, expect, it, vi } from 'vitest';
import { openLevelEngines } from '../../../../src/kv/store/engine/index.js';
import type { StateEngine } from '../../../../src/raft/index.js';

const ROWS = 128;
const VALUE_BYTES = 32 * 1024;
const HOUR_MS = 3_600_000;

let directory = '';
afterEach(async () => {
  vi.restoreAllMocks();
  await rm(directory, { recursive: true, force: true });
});

async function writeAll(engine: StateEngine): Promise<void> {
  for (let i = 0; i < ROWS; i++) {
    await engine.write([{ key: Buffer.from(`k${(i * 7) % ROWS}`), value: randomBytes(VALUE_BYTES) }]);
  }
  await engine.flush();
}

/** Has LevelDB merge all there is: by itself it writes no table afterwards. */
async function mergeAll(engine: StateEngine): Promise<void> {
  const get = vi.spyOn(ClassicLevel.prototype, 'getSync');
  engine.get(Buffer.from('k0'));
  const level = get.mock.contexts[0] as ClassicLevel<Uint8Array, Buffer>;
  await level.compactRange(Buffer.of(0), Buffer.of(0xff));
}

it('gives back what only an earlier state needed, although nothing more is written', { timeout: 60_000 }, async () => {
  directory = await mkdtemp(join(tmpdir(), 'earlier-'));
  const engine = await (await openLevelEngines({ directory, writeBufferBytes: 512 * 1024 })).open('shard');
  await writeAll(engine);
  const view = engine.snapshot();
  for (let i = 0; i < 4; i++) await writeAll(engine);
  await mergeAll(engine);
  const beforeBytes = await engine.sizeBytes();
  const laterMs = performance.now() + HOUR_MS;
  vi.spyOn(performance, 'now').mockReturnValue(laterMs);
  await view.close();
  await vi.waitFor(
    async () => expect(beforeBytes - (await engine.sizeBytes())).toBeGreaterThan((ROWS * VALUE_BYTES) / 2),
    { timeout: 10_000 },
  );
  await engine.close();
});
