import { describe, expect, it } from 'vitest';
import { SeededRandom } from '../../src/seeded-random.ts';
import { SimDisk } from './disk.ts';
import { ProcessGone } from './process-gone.ts';

describe('SimDisk.interrupt', () => {
  const BYTES = Buffer.from('x');

  /** Writes two bytes to a file, syncs it and creates a second file. Returns the files left after the interruption. */
  function filesAfter(after: number, fromNextFile: boolean): string[] {
    const disk = new SimDisk({ random: new SeededRandom(1) });
    const view = disk.view();
    const log = view.create('log');
    disk.interrupt({ after, fromNextFile, die: () => disk.kill() });
    const work = (): void => {
      log.write([BYTES, BYTES], 0);
      log.sync();
      view.create('next').write([BYTES], 0);
    };
    expect(work).toThrow(ProcessGone);
    // Error handlers of the dead process cannot reach the disk either.
    expect(() => log.write([BYTES], 0)).toThrow(ProcessGone);
    expect(() => view.remove('log')).toThrow(ProcessGone);
    return disk.list().map((name) => `${name} ${disk.contents(name).length}`);
  }

  it('keeps completed operations, including part of a vectored write', () => {
    expect([0, 1, 2, 3, 4].map((after) => filesAfter(after, false))).toEqual([
      ['log 0'],
      ['log 1'],
      ['log 2'],
      ['log 2'],
      ['log 2', 'next 0'],
    ]);
  });

  it('can start counting at the next file creation or removal', () => {
    expect([0, 1].map((after) => filesAfter(after, true))).toEqual([['log 2'], ['log 2', 'next 0']]);
  });
});

describe('SimDisk after a failed sync', () => {
  const BLOCK_BYTES = 1024;
  const block = (text: string): Buffer => Buffer.alloc(BLOCK_BYTES, text);

  it('serves unwritten blocks until a power cut, and persists only rewritten ones', () => {
    const disk = new SimDisk({ random: new SeededRandom(1) });
    const log = disk.view().create('log');
    disk.syncDirectory();
    log.write([block('a'), block('b'), block('c')], 0);
    log.sync();
    log.write([block('B'), block('C'), block('D')], BLOCK_BYTES);
    disk.failNextSync(new Error('EIO'));
    expect(() => log.sync()).toThrow('EIO');
    disk.kill();
    const next = disk.view().open('log');
    expect(next.read(0, next.sizeBytes()).toString()).toBe(`${block('a')}${block('B')}${block('C')}${block('D')}`);
    // Writing one byte dirties the whole block.
    next.write([Buffer.from('!')], 2 * BLOCK_BYTES);
    next.sync();
    disk.crash();
    const left = Buffer.concat([block('a'), block('b'), block('C'), Buffer.alloc(BLOCK_BYTES)]);
    left.write('!', 2 * BLOCK_BYTES);
    expect(disk.contents('log').equals(left)).toBe(true);
  });
});
