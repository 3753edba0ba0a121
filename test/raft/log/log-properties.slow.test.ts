/** Checks the log against its model under random operations, full disks, power losses and bit flips. */
import * as fc from 'fast-check';
import { describe, expect, it } from 'vitest';
import { type Entry, index, type RecoveredGroup, term } from '../../../src/raft/index.ts';
import { SeededRandom } from '../../../src/seeded-random.ts';
import { entry, hard, snapshotAt } from '../../contract/log-storage.contract.ts';
import { SimDisk } from '../../support/disk.ts';
import { ProcessGone } from '../../support/process-gone.ts';
import { applyOp, corruptOf, DrivenLog, differences, groupText, type LogImage, type LogOp } from './log-model.ts';

const GROUPS = [0, 1, 2, 5];
const OPTIONS = { segmentBytes: 4096, zeroAheadBytes: 512 };

/** Picks a random operation that is valid in this state. */
function drawOp(random: SeededRandom, image: LogImage): LogOp {
  const group = random.pick(GROUPS);
  const state = image.get(group);
  if (state === undefined) return write(group, random, { snapshot: random.int(0, 3) });
  if (state.corruption !== null) return { kind: 'remove', group };
  const last = lastIndex(state);
  const roll = random.next();
  if (roll < 0.06) return { kind: 'remove', group };
  if (roll < 0.12) return write(group, random, { snapshot: last + random.int(0, 5) });
  if (roll < 0.2) return write(group, random, { hard: true });
  if (roll < 0.4 && last > state.compacted.index) {
    const to = random.int(state.compacted.index + 1, last);
    return { kind: 'compact', group, to: index(to), toTerm: term(1) };
  }
  const from = random.chance(0.8) ? last + 1 : random.int(state.compacted.index + 1, last + 1);
  return write(group, random, { entriesFrom: from, hard: random.chance(0.3) });
}

interface Draw {
  readonly snapshot?: number;
  readonly hard?: boolean;
  readonly entriesFrom?: number;
}

function write(group: number, random: SeededRandom, draw: Draw): LogOp {
  const snapshot = draw.snapshot === undefined ? null : snapshotAt(draw.snapshot, 1, `e${random.u32()}`);
  const hardState = draw.hard ? hard(random.int(1, 99), random.int(0, 3), random.int(0, 99)) : null;
  const from = draw.entriesFrom ?? (snapshot !== null && random.chance(0.5) ? snapshot.index + 1 : null);
  const entries: Entry[] = [];
  for (let i = 0; from !== null && i < random.int(1, 6); i++) {
    entries.push(entry(from + i, random.int(1, 2), 'x'.repeat(random.int(0, 200)) + random.u32()));
  }
  return { kind: 'write', write: { group, hardState, snapshot, entries } };
}

const lastIndex = (state: RecoveredGroup): number => state.entries.at(-1)?.index ?? state.compacted.index;

function drawOps(random: SeededRandom, image: LogImage): LogOp[] {
  const ops: LogOp[] = [];
  let now = image;
  for (let i = random.int(1, 4); i > 0; i--) {
    const op = drawOp(random, now);
    now = applyOp(now, op);
    ops.push(op);
  }
  return ops;
}

/** Runs random operations. Returns true if disk space was limited at any point. */
function runOps(
  driven: DrivenLog,
  disk: SimDisk,
  random: SeededRandom,
  steps: number,
  { endFull = false, mayFill = true } = {},
): boolean {
  let scarce = false;
  for (let step = 0; step < steps; step++) {
    if (mayFill && random.chance(0.05)) {
      disk.limitTo(disk.usedBytes() + random.int(0, 600));
      scarce = true;
    }
    let result = driven.write(drawOps(random, driven.image));
    if (result === 'full') result = driven.write(drawOps(random, driven.image));
    if (result === 'full' && endFull && random.chance(0.5)) return true;
    disk.limitTo(Number.POSITIVE_INFINITY);
    if (result === 'full') expect(driven.log.retry()).toBe('ok');
    if (random.chance(0.6)) driven.sync();
    if (random.chance(0.3)) {
      driven.sync();
      while (driven.log.maintain(random.int(1, 2000)) && random.chance(0.9)) driven.sync();
    }
    if (random.chance(0.1)) {
      driven.sync();
      driven.log.writeSyncMarker();
    }
  }
  return scarce;
}

/**
 * On a full disk, groups are written independently and compactions early. Each group must match one of `images`,
 * optionally with a later compaction applied.
 */
function isSurvivorByGroup(found: LogImage, images: readonly LogImage[]): boolean {
  return [...new Set([found, ...images].flatMap((image) => [...image.keys()]))].every((group) =>
    images.some((image, i) => {
      const is = found.get(group);
      const should = image.get(group);
      if (is === undefined || should === undefined) return is === should;
      if (is.corruption !== null || should.corruption !== null) return is.corruption === should.corruption;
      const { index: to, term: toTerm } = is.compacted;
      const latest = Math.max(...images.slice(i).map((later) => later.get(group)?.compacted.index ?? 0));
      const compacted = to > latest ? should : applyOp(image, { kind: 'compact', group, to, toTerm }).get(group)!;
      return groupText(is) === groupText(compacted);
    }),
  );
}

function isSurvivor(found: LogImage, images: readonly LogImage[], scarce: boolean): boolean {
  if (scarce) return isSurvivorByGroup(found, images);
  return images.some(
    (image) => differences(found, image).length === 0 && `${corruptOf(found)}` === `${corruptOf(image)}`,
  );
}

/** Returns null if recovery rejects the log as corrupt, which is safe. */
function opened(disk: SimDisk): DrivenLog | null {
  try {
    return new DrivenLog(disk, OPTIONS);
  } catch (error) {
    if ((error as Error).name === 'LogCorrupt') return null;
    throw error;
  }
}

const seeds = fc.integer({ min: 0, max: 2 ** 31 });

describe('the log against its model', () => {
  it('recovers a prefix with all synced writes after power losses', async () => {
    await fc.assert(
      fc.property(seeds, (seed) => {
        const random = new SeededRandom(seed);
        const disk = new SimDisk({ random: random.fork('disk'), sectorBytes: 64 });
        let images: readonly LogImage[] = [new Map()];
        let synced = 1;
        let scarce = false;
        for (let restart = 0; restart < 4; restart++) {
          const driven = new DrivenLog(disk, OPTIONS);
          expect(corruptOf(driven.found)).toEqual([]);
          const survivors = images.slice(synced - 1);
          expect(isSurvivor(driven.found, survivors, scarce), `${differences(driven.found, survivors[0]!)}`).toBe(true);
          scarce = runOps(driven, disk, random, random.int(1, 60), { endFull: true });
          images = driven.images;
          synced = driven.synced;
          if (random.chance(0.2)) {
            const written = driven.log.retry() === 'ok';
            driven.log.close();
            if (written) synced = images.length;
          }
          disk.limitTo(Number.POSITIVE_INFINITY);
          if (random.chance(0.3)) disk.kill();
          else disk.crash();
        }
      }),
      { seed: 20_240_601, numRuns: 150 },
    );
  });

  it('recovers after repeated mid-operation crashes and failed syncs', async () => {
    let crashes = 0;
    await fc.assert(
      fc.property(seeds, (seed) => {
        const random = new SeededRandom(seed);
        const disk = new SimDisk({ random: random.fork('disk'), sectorBytes: 64 });
        let survivors: readonly LogImage[] = [new Map()];
        for (let restart = 0; restart < 8; restart++) {
          const end = (): void => (random.chance(0.5) ? disk.kill() : disk.crash());
          const fromNextFile = random.chance(0.5);
          const after = random.int(0, fromNextFile ? 3 : 40);
          if (random.chance(0.7)) disk.interrupt({ after, fromNextFile, die: end });
          let driven: DrivenLog | null = null;
          try {
            driven = new DrivenLog(disk.view(), { ...OPTIONS, zeroAheadBytes: random.pick([0, 512, 16_384]) });
            expect(corruptOf(driven.found)).toEqual([]);
            expect(isSurvivor(driven.found, survivors, false), `${differences(driven.found, survivors[0]!)}`).toBe(
              true,
            );
            if (random.chance(0.2)) disk.failNextSync(new Error('EIO'));
            runOps(driven, disk, random, random.int(0, 30), { mayFill: false });
            end();
          } catch (error) {
            const { message } = error as Error;
            if (message === 'EIO') end();
            else if (!(error instanceof ProcessGone)) throw error;
            crashes++;
          }
          if (driven !== null) survivors = driven.images.slice(driven.synced - 1);
        }
      }),
      { seed: 20_240_604, numRuns: 300 },
    );
    expect(crashes).toBeGreaterThan(500);
  });

  it('recovers each group intact or corrupt after bit flips', async () => {
    let corrupt = 0;
    await fc.assert(
      fc.property(seeds, (seed) => {
        const random = new SeededRandom(seed);
        const disk = new SimDisk({ random: random.fork('disk'), sectorBytes: 64 });
        const driven = new DrivenLog(disk, OPTIONS);
        runOps(driven, disk, random, random.int(5, 80));
        driven.log.close();
        for (let flips = random.int(1, 3); flips > 0; flips--) disk.flipSomewhere();
        const found = opened(disk)?.found;
        if (found === undefined) return;
        expect(differences(found, driven.image)).toEqual([]);
        corrupt += corruptOf(found).length;
      }),
      { seed: 20_240_602, numRuns: 300 },
    );
    expect(corrupt).toBeGreaterThan(0);
  });

  it('neither spreads nor forgets damage across restarts', async () => {
    await fc.assert(
      fc.property(seeds, (seed) => {
        const random = new SeededRandom(seed);
        const disk = new SimDisk({ random: random.fork('disk'), sectorBytes: 64 });
        const first = new DrivenLog(disk, OPTIONS);
        runOps(first, disk, random, random.int(5, 60));
        first.log.close();
        disk.flipSomewhere();
        let images: readonly LogImage[] | null = null;
        let scarce = false;
        for (let restart = 0; restart < 3; restart++) {
          const driven = opened(disk);
          // Only the first recovery may reject the log.
          if (driven === null) {
            expect(restart).toBe(0);
            return;
          }
          const found = driven.found;
          if (images !== null) {
            expect(isSurvivor(found, images, scarce), `${corruptOf(found)}: ${differences(found, images[0]!)}`).toBe(
              true,
            );
          }
          const untouched = random.chance(0.3);
          scarce = !untouched && runOps(driven, disk, random, random.int(1, 40));
          images = driven.images.slice(driven.synced - 1);
          disk.crash();
        }
      }),
      { seed: 20_240_603, numRuns: 150 },
    );
  });
});
