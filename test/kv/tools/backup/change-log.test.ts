import { setImmediate } from 'node:timers/promises';
import { describe, expect, it, vi } from 'vitest';
import { encodeRemoval } from '../../../../src/kv/api/format/page-codec.ts';
import { keyLog, prefixLog } from '../../../../src/kv/tools/backup/points/change-log.ts';
import { RestorePoints } from '../../../../src/kv/tools/backup/points/restore-points.ts';
import { writeLongChain } from '../../../support/long-chain.ts';
import { recordsOf } from '../../../support/sim-follow.ts';
import { MemoryTarget } from './memory-target.ts';
import { keyRecord } from './sample-backup.ts';
import { samplePoints } from './sample-points.ts';

const put = (key: string, revision: number) => keyRecord(key, 0, { revision, value: Buffer.from(`v${revision}`) });
const del = (key: string, revision: number) => encodeRemoval(Buffer.from(key), '', revision);

/** Each line begins with the numbers of the previous point and of the point. */
async function linesOf(log: typeof keyLog, points: RestorePoints, since = 0): Promise<string[]> {
  const lines: string[] = [];
  for await (const entry of log(points, Buffer.from('k'), { sinceMs: 1_000 * since })) {
    const numbers = [entry.previous, entry.created].map((time) => time && Date.parse(time) / 1_000).join('>');
    if (entry.event === 'changes') lines.push(`${numbers} +${entry.written} -${entry.deleted} ${entry.sample}`);
    else lines.push(`${numbers} ${entry.event === 'value' ? (entry.record?.value ?? 'absent') : entry.event}`);
  }
  return lines;
}

it('shows the last change of each key in each point, across bases', async () => {
  const points = await samplePoints([
    { base: [put('k', 1)] },
    { changes: [put('k2', 2), put('k', 4), del('k', 3), put('other', 5)] },
    { changes: [put('other', 6)] },
    { changes: [del('k', 7)], base: [put('k2', 2)] },
    { changes: [put('k', 8)] },
  ]);
  expect(await linesOf(prefixLog, points)).toEqual(['0>1 +2 -0 k,k2', '2>3 +0 -1 k', '3>4 +1 -0 k']);
  expect(await linesOf(keyLog, points)).toEqual(['>0 v1', '0>1 v4', '2>3 absent', '3>4 v8']);
  expect(await linesOf(prefixLog, points, 4)).toEqual(['3>4 +1 -0 k']);
  expect(await linesOf(keyLog, points, 2)).toEqual(['1>2 v4', '2>3 absent', '3>4 v8']);
});

it('shows a change once although an unfinished transaction or a second writer repeats it', async () => {
  const changes = [put('k', 2)];
  const points = await samplePoints([
    { base: [] },
    { changes },
    { changes },
    { changes: [...changes, put('k2', 3)], after: 0 },
  ]);
  expect(await linesOf(prefixLog, points)).toEqual(['0>1 +1 -0 k', '0>3 +1 -0 k2']);
  expect(await linesOf(keyLog, points)).toEqual(['>0 absent', '0>1 v2']);
});

it('marks gaps and damage, and continues after them', async () => {
  const points = await samplePoints([
    { base: [] },
    { changes: [put('k', 9)] },
    { after: null, base: [put('k', 1)] },
    { changes: [put('k', 2)] },
    { changes: [put('k', 3)], damage: 'corrupt' },
    {},
    { base: [put('k', 3)] },
    { damage: 'missing' },
    { changes: [del('k', 4)] },
  ]);
  expect(String(await linesOf(prefixLog, points))).toBe(
    '0>1 +1 -0 k,1>2 gap,2>3 +1 -0 k,3>4 corruption,6>7 corruption,7>8 +0 -1 k',
  );
  expect(String(await linesOf(keyLog, points, 2))).toBe(
    '1>2 gap,1>2 v1,2>3 v2,3>4 corruption,5>6 v3,6>7 corruption,7>8 absent',
  );
});

it('takes a missing point before a base for expired, and any other for corruption', async () => {
  const lost = { base: [], damage: 'missing' } as const;
  expect(await linesOf(prefixLog, await samplePoints([lost, { base: [] }]))).toEqual([]);
  expect(await linesOf(prefixLog, await samplePoints([lost, {}]))).toEqual(['>0 corruption']);
});

it.each(['missing', 'corrupt'] as const)('names the intact base if the first point is %s', async (damage) => {
  const points = await samplePoints([{ base: [put('k', 1)], damage }, {}]);
  await expect(points.open(null)).rejects.toThrow(/can be restored alone, from the folder bases\/0-0+\//);
});

it.each<[string, (points: RestorePoints) => Promise<unknown>]>([
  ['the log', (points) => linesOf(prefixLog, points)],
  ['a restore', (points) => points.open(null).then((reader) => reader.verify().then(() => recordsOf(reader)))],
])('%s fetches the files of points in parallel, and each once', async (_, read) => {
  const storage = new MemoryTarget();
  await writeLongChain(storage, { keys: 10, points: 100, changes: 1 });
  let roundTrip: Promise<void> | null = null;
  let roundTrips = 0;
  const get = vi.spyOn(storage, 'get').mockImplementation(async (name) => {
    roundTrip ??= setImmediate().then(() => {
      roundTrip = null;
      roundTrips++;
    });
    await roundTrip;
    return storage.files.get(name) ?? null;
  });
  await read((await RestorePoints.find(storage, null))!);
  expect(get.mock.calls.filter(([name]) => name.startsWith('points/'))).toHaveLength(201);
  // The points and then their data files, 16 at a time, and six reads for the base and its point.
  expect(roundTrips).toBeLessThanOrEqual(2 * Math.ceil(100 / 16) + 6);
});

describe('the points that the log marks as not restorable', () => {
  /** Point `n` has the id `n`, and points 0 and 4 have bases. */
  async function marked(path: RegExp, damage: 'missing' | 'corrupt', since = 0): Promise<number[]> {
    const samples = Array.from({ length: 6 }, (_, n) => ({
      changes: [put('k', n + 1)],
      leases: [put('lease', n + 1)],
      ...(n % 4 === 0 && { base: [put('k', n + 1)] }),
    }));
    const storage = new MemoryTarget();
    await samplePoints(samples, storage);
    const name = [...storage.files.keys()].find((each) => path.test(each))!;
    if (damage === 'missing') storage.files.delete(name);
    else storage.files.get(name)!.reverse();
    const points = (await RestorePoints.find(storage, null))!;
    const lost = new Set<number>();
    for await (const entry of prefixLog(points, Buffer.from('k'), { sinceMs: 1_000 * since })) {
      if (entry.obstacles.previous !== null) lost.add(Date.parse(entry.previous!) / 1_000);
      if (entry.obstacles.point !== null) lost.add(Date.parse(entry.created) / 1_000);
    }
    return [...lost];
  }

  it.each<[string, RegExp, number[]]>([
    ["a base's data", /^bases\/0-.*gz/, [0, 1, 2, 3]],
    ["a base's manifest", /^bases\/0-.*json/, [0, 1, 2, 3]],
    ['changes', /02-changes/, [2, 3]],
    ['a point', /-2000-.*json/, [2, 3]],
  ])('are those that need a missing or corrupt file: %s', async (_, path, lost) => {
    expect(await marked(path, 'missing')).toEqual(lost);
    expect(await marked(path, 'corrupt')).toEqual(lost);
  });

  it('include those whose corrupt file precedes the start of the log', async () => {
    expect(await marked(/01-changes/, 'corrupt', 3)).toEqual([2, 3]);
  });

  it('exclude those that do not need the corrupt file', async () => {
    expect(await marked(/02-leases/, 'corrupt')).toEqual([2]);
    expect(await marked(/04-changes/, 'corrupt')).toEqual([]);
  });
});
