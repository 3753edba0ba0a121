/** A simulated cluster with a continuous backup in memory. */
import { expect } from 'vitest';
import type { StoredPoint } from '../../../src/kv/tools/backup/points/point-file.ts';
import { RestorePoints } from '../../../src/kv/tools/backup/points/restore-points.ts';
import { takeOver as takeOverTarget } from '../../../src/kv/tools/backup/points/take-over.ts';
import { MemoryTarget } from '../../kv/tools/backup/memory-target.ts';
import { collectBackup } from '../../support/collect-backup.ts';
import { SimCluster } from '../../support/sim-cluster.ts';
import { recordsOf, type SimFollowOptions, startFollowing } from '../../support/sim-follow.ts';
import { clientClock } from '../../support/sim-http.ts';

export const LARGE = 'v'.repeat(5_000);

export async function setUp(given?: SimCluster, storage = new MemoryTarget(), secret: Buffer | null = null) {
  const cluster = given ?? (await SimCluster.healthy({ nodes: 3, shards: 2 }));
  const { http, random, scheduler } = cluster;
  const client = http.client({ endpoints: ['http://n1:80'], timeoutMs: 8_000, direct: false, random });
  const [points, logs]: [StoredPoint[], string[]] = [[], []];
  const follow = (options: Partial<SimFollowOptions> = {}) =>
    startFollowing(scheduler, {
      client,
      storage,
      secret,
      onPoint: (point) => points.push(point),
      log: (_, message) => logs.push(message),
      ...options,
    });
  /** Waits for the next restorable point. */
  const next = async (): Promise<StoredPoint> => {
    const { length } = points;
    await cluster.until(() => points.length > length && points.at(-1)!.had_base, 'a restore point');
    return points.at(-1)!;
  };
  /** Runs the command for one restorable point. */
  const once = async (options?: Partial<SimFollowOptions>): Promise<StoredPoint> => {
    const { kill, done } = follow(options);
    const point = await next();
    kill();
    await cluster.settle(done);
    return point;
  };
  const takeOver = () =>
    cluster.settle(takeOverTarget({ client, storage, secret, clock: clientClock(scheduler), log() {} }), 120_000);
  const find = async () => (await RestorePoints.find(storage, secret))!;
  const open = async (point?: StoredPoint) => {
    const reader = await (await find()).open(point ? Date.parse(point.created) : null);
    await reader.verify();
    return reader;
  };
  const values = async (point?: StoredPoint) =>
    Object.fromEntries([...(await recordsOf(await open(point)))].map(([key, { value }]) => [key, String(value)]));
  /** Compares a point with a full backup that is taken now. */
  const expectCurrent = async (point: StoredPoint): Promise<void> => {
    const { records } = await cluster.settle(collectBackup(scheduler, { client }));
    const summary = (all: typeof records) =>
      new Map([...all].map(([key, each]) => [key, `${each.revision} ${each.value}`]));
    expect(summary(await recordsOf(await open(point)))).toEqual(summary(records));
  };
  return { cluster, client, storage, points, logs, follow, next, once, takeOver, find, open, values, expectCurrent };
}
