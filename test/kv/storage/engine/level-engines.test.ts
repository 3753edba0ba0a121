/** Tests flushing, space reclamation, corruption checks and removal on real LevelDB databases. */

import { mkdirSync, readdirSync, rmSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { afterEach, beforeEach, describe, expect, it } from 'vitest';
import { EngineCorruptError } from '../../../../src/kv/storage/engine/errors.ts';
import { levelBuild, openLevelEngines } from '../../../../src/kv/storage/engine/index.ts';
import { checkTable, SUSPECT } from '../../../../src/kv/storage/engine/recovery/table-check.ts';
import type { StateEngine } from '../../../../src/raft/index.ts';
import { overwrite } from '../../../support/table-damage.ts';
import {
  batchesIn,
  batchOf,
  corruptBlock,
  EngineSandbox,
  type Image,
  Lehmer,
  logsOf,
  manifestOf,
  readImage,
  tablesOf,
  withFile,
  withFlippedBit,
  withoutFile,
  writeImage,
} from './level-image.ts';

async function writeBatches(engine: StateEngine, from: number, to: number): Promise<void> {
  for (let n = from; n <= to; n++) await engine.write(batchOf(n));
}

const withoutLogs = (image: Image): Image =>
  logsOf(image).reduce((rest, name) => withFile(rest, name, Buffer.alloc(0)), image);

/** The patched build reads the tables at open only after a failed read. */
const fullyChecked = (image: Image): Image =>
  levelBuild().name === 'patched' ? withFile(image, SUSPECT, Buffer.alloc(0)) : image;

describe('LevelDB engines', () => {
  let sandbox: EngineSandbox;

  beforeEach(() => {
    sandbox = new EngineSandbox();
  });

  afterEach(() => sandbox.remove());

  /** 40 batches flushed in two tables, 10 more in the log. */
  async function flushedImage(): Promise<Image> {
    const engine = await sandbox.open();
    await writeBatches(engine, 1, 20);
    await engine.flush();
    await writeBatches(engine, 21, 40);
    await engine.flush();
    await writeBatches(engine, 41, 50);
    const image = readImage(sandbox.directory);
    await engine.close();
    expect(tablesOf(image)).toHaveLength(2);
    return image;
  }

  describe('reclaim', () => {
    const ROWS = 200;
    const all = (value: (i: number) => Buffer | null) =>
      Array.from({ length: ROWS }, (_, i) => ({ key: Buffer.from(`row ${i}`), value: value(i) }));

    it.each([
      { where: 'in memory', flushed: 0 },
      { where: 'in a table', flushed: ROWS },
      { where: 'partly in a table, partly in memory', flushed: ROWS / 2 },
    ])('frees the space of deleted rows that were $where', { tags: 'slow' }, async ({ flushed }) => {
      const engine = await sandbox.open();
      const random = new Lehmer(61);
      const rows = all(() => random.bytes(5_000));
      const [first, second] = [rows.slice(0, flushed), rows.slice(flushed)];
      await engine.write(first);
      if (flushed > 0) await engine.flush();
      await engine.write(second);
      expect(await engine.sizeBytes()).toBeGreaterThan(ROWS * 5_000);
      await engine.write(all(() => null));
      await engine.reclaim(0);
      expect(await engine.sizeBytes()).toBeLessThan(10_000);
      await engine.close();
    });

    it('frees space during concurrent reads', { tags: 'slow' }, async () => {
      const engine = await sandbox.open();
      const random = new Lehmer(62);
      await engine.write(all(() => random.bytes(5_000)));
      await engine.flush();
      let reclaiming = true;
      const reads = Array.from({ length: 4 }, async () => {
        while (reclaiming) await engine.range({ gte: Buffer.of(0x00), lt: Buffer.of(0xff) });
      });
      await engine.write(all(() => null));
      await engine.reclaim(0);
      reclaiming = false;
      expect(await engine.sizeBytes()).toBeLessThan(10_000);
      await Promise.all(reads);
      await engine.close();
    });
  });

  describe('flush', () => {
    it('makes writes durable without the log', async () => {
      const image = await flushedImage();
      expect(await sandbox.batchesAfterCrash(image)).toBe(50);
      expect(await sandbox.batchesAfterCrash(withoutLogs(image))).toBe(40);
    });

    it('covers earlier writes while new ones continue', { tags: 'slow' }, async () => {
      const engine = await sandbox.open();
      await writeBatches(engine, 1, 300);
      const flushing = engine.flush();
      await writeBatches(engine, 301, 600);
      await flushing;
      const image = readImage(sandbox.directory);
      await engine.close();
      expect(await sandbox.batchesAfterCrash(withoutLogs(image))).toBeGreaterThanOrEqual(300);
    });

    it('is not needed for writes replayed at open', async () => {
      await (await flushedAndClosed()).close();
      const engine = await sandbox.open();
      await engine.flush();
      const image = readImage(sandbox.directory);
      await engine.close();
      expect(await sandbox.batchesAfterCrash(withoutLogs(image))).toBe(20);
    });

    async function flushedAndClosed(): Promise<StateEngine> {
      const engine = await sandbox.open();
      await writeBatches(engine, 1, 20);
      return engine;
    }

    it('rejects if a table cannot be written, and fails all later writes', async () => {
      const engine = await sandbox.open();
      await writeBatches(engine, 1, 20);
      // Block the next table files with directories.
      for (let n = 1; n < 40; n++) mkdirSync(join(sandbox.directory, `${String(n).padStart(6, '0')}.ldb`));
      await expect(engine.flush()).rejects.toThrow(/could not flush/);
      const first = await engine.write(batchOf(21)).catch((error: Error) => error);
      expect(first).toBeInstanceOf(Error);
      await expect(engine.write(batchOf(22))).rejects.toBe(first);
      await expect(engine.flush()).rejects.toThrow();
      expect(await batchesIn(engine)).toBe(20);
      await engine.close();
    });
  });

  describe('open', () => {
    const expectCorrupt = async (image: Image, reason: RegExp): Promise<void> => {
      writeImage(sandbox.directory, image);
      const opened = await sandbox.open().then(
        (engine) => engine.close().then(() => null),
        (error: Error) => error,
      );
      expect(opened).toBeInstanceOf(EngineCorruptError);
      expect(opened).toMatchObject({ code: 'ENGINE_CORRUPT', engine: 'e' });
      expect(opened?.message).toMatch(/^engine e is corrupt: /);
      expect(opened?.message).toMatch(reason);
    };

    it('rejects a corrupt CURRENT or MANIFEST', async () => {
      const image = await flushedImage();
      const manifest = manifestOf(image);
      await expectCorrupt(withoutFile(image, 'CURRENT'), /CURRENT: file is missing from a database that has \d+\.ldb/);
      await expectCorrupt(withFile(image, 'CURRENT', Buffer.alloc(0)), /CURRENT: does not name a MANIFEST/);
      await expectCorrupt(
        withFile(image, 'CURRENT', Buffer.from('MANIFEST-999999\n')),
        /names MANIFEST-999999, which is missing/,
      );
      await expectCorrupt(withoutFile(image, manifest), /which is missing/);
      await expectCorrupt(withFile(image, manifest, Buffer.alloc(0)), /its first edits are missing/);
      await expectCorrupt(withFlippedBit(image, manifest, 100), /MANIFEST-\d+: /);
      await expectCorrupt(withFile(image, manifest, Buffer.from('rubbish, not a record at all')), /MANIFEST-\d+: /);
    });

    it('rejects a table that is missing or has the wrong size', async () => {
      const image = await flushedImage();
      const table = tablesOf(image)[0]!;
      const bytes = image.get(table)!;
      await expectCorrupt(withoutFile(image, table), /\d+\.ldb: it is missing/);
      await expectCorrupt(
        withFile(image, table, bytes.subarray(0, -1)),
        new RegExp(`${table}: it has ${bytes.length - 1} bytes`),
      );
      await expectCorrupt(withFile(image, table, Buffer.alloc(0)), /it has 0 bytes/);
      await expectCorrupt(withFile(image, table, Buffer.concat([bytes, Buffer.of(0)])), /the MANIFEST says/);
    });

    it('rejects a table with a flipped bit', async () => {
      const image = await flushedImage();
      const table = tablesOf(image)[0]!;
      const bytes = image.get(table)!;
      for (let bit = 3; bit < (bytes.length - 48) * 8; bit += 2003) {
        await expectCorrupt(withFlippedBit(fullyChecked(image), table, bit), new RegExp(`${table}: `));
      }
    });

    it('rejects or recovers a prefix after a bit flip in the MANIFEST', { tags: 'slow' }, async () => {
      const image = await flushedImage();
      const manifest = manifestOf(image);
      const outcomes = { damaged: 0, prefix: 0 };
      for (let bit = 0; bit < image.get(manifest)!.length * 8; bit += 13) {
        const found = await sandbox
          .batchesAfterCrash(withFlippedBit(image, manifest, bit))
          .catch((error: Error) => error);
        if (typeof found === 'number') outcomes.prefix++;
        else {
          expect(found).toBeInstanceOf(EngineCorruptError);
          outcomes.damaged++;
        }
      }
      expect(outcomes.damaged).toBeGreaterThan(0);
    });

    it('accepts a MANIFEST with a torn tail', { tags: 'slow' }, async () => {
      const engine = await sandbox.open();
      await writeBatches(engine, 1, 20);
      const before = readImage(sandbox.directory);
      await engine.flush();
      const after = readImage(sandbox.directory);
      await engine.close();
      const name = manifestOf(after);
      const [old, now] = [before.get(name)!, after.get(name)!];
      expect(now.length).toBeGreaterThan(old.length);
      // LevelDB syncs the table before the edit and deletes the log after it.
      const tornIn = tablesOf(after).reduce((image, table) => withFile(image, table, after.get(table)!), before);
      for (let end = old.length; end < now.length; end++) {
        const zeros = Buffer.concat([now.subarray(0, end), Buffer.alloc(now.length - end)]);
        for (const torn of [now.subarray(0, end), zeros]) {
          const found = await sandbox.batchesAfterCrash(withFile(tornIn, name, torn));
          expect(found, `torn at ${end}`).toBe(20);
        }
      }
    });

    it('accepts a database whose creation was interrupted', async () => {
      const engine = await sandbox.open();
      const image = readImage(sandbox.directory);
      await engine.close();
      expect(await sandbox.batchesAfterCrash(withoutFile(image, 'CURRENT'))).toBe(0);
      expect(await sandbox.batchesAfterCrash(new Map())).toBe(0);
    });

    describe('after a power cut during creation', () => {
      // LevelDB makes CURRENT name its first MANIFEST without syncing that file.
      const interrupted = (manifest: Buffer): Image =>
        new Map([
          ['CURRENT', Buffer.from('MANIFEST-000001\n')],
          ['MANIFEST-000001', manifest],
          ['MANIFEST-000002', Buffer.alloc(0)],
          ['000003.log', Buffer.alloc(0)],
        ]);

      it.each([0, 41])('creates the database again if its first MANIFEST has %i zero bytes', async (length) => {
        writeImage(sandbox.directory, interrupted(Buffer.alloc(length)));
        const engine = await sandbox.open();
        await writeBatches(engine, 1, 3);
        const image = readImage(sandbox.directory);
        await engine.close();
        expect(await sandbox.batchesAfterCrash(image)).toBe(3);
      });

      it('rejects a lost first MANIFEST beside tables', async () => {
        const image = new Map([...(await flushedImage()), ...interrupted(Buffer.alloc(0))]);
        await expectCorrupt(image, /MANIFEST-000001: its first edits are missing/);
      });
    });

    it('succeeds after a corrupt engine is removed', async () => {
      await expectCorrupt(withoutFile(await flushedImage(), 'CURRENT'), /CURRENT/);
      const engines = await openLevelEngines({ directory: sandbox.root });
      await expect(engines.open('e')).rejects.toThrow(EngineCorruptError);
      await engines.remove('e');
      const engine = await engines.open('e');
      expect(await batchesIn(engine)).toBe(0);
      await engine.close();
    });
  });

  describe('corruption in an open engine', () => {
    const corruption = { code: 'ENGINE_CORRUPT', engine: 'e' };
    const rows = (value: string) =>
      Array.from({ length: 2000 }, (_, i) => ({ key: Buffer.from(`row ${i}`), value: Buffer.from(value.repeat(30)) }));

    it('fails writes once a compaction has hit it', async () => {
      const engine = await sandbox.open();
      await engine.write(rows('one'));
      await engine.flush();
      corruptBlock(sandbox.directory);
      await engine.write(rows('two'));
      await expect(engine.reclaim(0)).rejects.toMatchObject(corruption);
      await expect(engine.write(batchOf(1))).rejects.toMatchObject(corruption);
      await expect(engine.flush()).rejects.toMatchObject(corruption);
      await engine.close();
    });
  });

  describe('table check', { tags: 'slow' }, () => {
    it('accepts valid tables and detects any flipped byte outside the padding', async () => {
      const engine = await sandbox.open();
      const random = new Lehmer(5);
      for (let i = 0; i < 300; i++) {
        const value = i % 2 === 0 ? Buffer.alloc(40, i) : random.bytes(30);
        await engine.write([{ key: Buffer.from(`a-rather-long-common-prefix-${i % 150}`), value }]);
      }
      await engine.flush();
      const image = readImage(sandbox.directory);
      await engine.close();
      const table = image.get(tablesOf(image)[0]!)!;
      const path = join(sandbox.root, 'table');
      writeFileSync(path, table);
      const check = () => {
        overwrite(path, 0, table);
        return checkTable({ path, sizeBytes: table.length });
      };
      await check();
      const unnoticed: number[] = [];
      for (let at = 0; at < table.length; at++) {
        table[at]! ^= 0x10;
        try {
          await check();
          unnoticed.push(at);
        } catch (error) {
          expect(error).toHaveProperty('name', 'LevelFileError');
        }
        table[at]! ^= 0x10;
      }
      // Between the footer's two handles and its magic there is padding.
      const padding = { from: table.length - 48 + 4, to: table.length - 8 };
      expect(unnoticed.filter((at) => at < padding.from || at >= padding.to)).toEqual([]);
    });

    it('passes after many compactions and can be disabled', async () => {
      const engines = await openLevelEngines({ directory: sandbox.root, writeBufferBytes: 64 * 1024 });
      const engine = await engines.open('e');
      const random = new Lehmer(9);
      for (let round = 0; round < 120; round++) {
        await engine.write(
          Array.from({ length: 50 }, () => ({
            key: Buffer.from(String(random.below(5000))),
            value: random.bytes(400),
          })),
        );
      }
      const rows = (await engine.range({ gte: Buffer.alloc(0), lt: Buffer.of(255) })).length;
      await engine.close();
      const again = await engines.open('e');
      expect(await again.range({ gte: Buffer.alloc(0), lt: Buffer.of(255) })).toHaveLength(rows);
      await again.close();

      const image = readImage(sandbox.directory);
      const table = tablesOf(image)[0]!;
      writeImage(sandbox.directory, withFlippedBit(fullyChecked(image), table, 80));
      await expect(engines.open('e')).rejects.toThrow(EngineCorruptError);
    });
  });

  it('cleans up after an interrupted removal', async () => {
    for (const trash of [join(sandbox.root, '.trash', 'e-0'), join(sandbox.root, '.trash-e-0')]) {
      mkdirSync(trash, { recursive: true });
      writeFileSync(join(trash, 'CURRENT'), 'MANIFEST-000001\n');
    }
    writeFileSync(join(sandbox.root, 'a-file'), '');
    const engines = await openLevelEngines({ directory: sandbox.root });
    expect(await engines.list()).toEqual([]);
    expect(readdirSync(sandbox.root, { recursive: true })).toEqual(['.trash', 'a-file']);
    const engine = await engines.open('e');
    await engine.close();
    await engines.remove('e');
    expect(readdirSync(sandbox.root, { recursive: true })).toEqual(['.trash', 'a-file']);
  });

  it('removes an engine after the trash directory was deleted', async () => {
    const engines = await openLevelEngines({ directory: sandbox.root });
    const engine = await engines.open('e');
    await engine.close();
    rmSync(join(sandbox.root, '.trash'), { recursive: true });
    await engines.remove('e');
    expect(await engines.list()).toEqual([]);
  });

  it('does not report an I/O error as corruption', async () => {
    writeFileSync(join(sandbox.root, 'e'), 'a file where the directory should be');
    const error = await sandbox.open().then(
      () => null,
      (reason: Error) => reason,
    );
    expect(error).toBeInstanceOf(Error);
    expect(error).not.toBeInstanceOf(EngineCorruptError);
  });
});
