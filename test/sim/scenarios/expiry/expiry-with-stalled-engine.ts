/**
 * Checks that a key expires even if its row had not reached the engine when the leader scanned for expired keys. It is
 * the last write, so no later expiry can trigger the scan that would hide the bug.
 */
import { keyAfter, recordKey } from '../../../../src/kv/store/format/key-layout.js';
import { shardName } from '../../../../src/shardctrl/index.js';
import type { SimEngine } from '../../../support/sim-engine-handle.js';
import { newestLeaderOf, type ReplicaView } from '../../invariants/invariant.js';
import { clientOf, done, keysOf } from '../helpers/client-requests.js';
import { unharmedMap } from '../helpers/healthy-map.js';
import type { Epilogue, Stage } from '../scenario.js';

const TTL_MS = [100, 300] as const;
/** Longer than the 100 ms expiry scan interval. */
const LOOKED_MS = 120;
/** Generous, because clock faults can delay expiry. */
const GONE_MS = 30_000;

export const lateRows: Epilogue = {
  name: 'late rows',
  likelihood: 0.05,
  async play(stage, random) {
    const { cluster, fail, until } = stage;
    const map = unharmedMap(stage);
    if (map === null) return;
    const shard = random.pick(map.shards);
    const [lock, key] = keysOf(shard, 'late', 2);
    const leader = newestLeaderOf(cluster.replicas(), shard.id);
    if (lock === undefined || key === undefined || leader === undefined) return;
    const engine = leader.replica.engine as SimEngine;
    const client = clientOf(stage, map, random);

    // A deleted key with a TTL triggers a scan that finds nothing. That scan waits for the stalled engine.
    const ttl = random.int(...TTL_MS);
    const released = client.put(lock, 'held', { ttl }).then(() => {
      engine.stall();
      return client.delete(lock);
    });
    await done(stage, 'acquiring and releasing a lock', released);
    await until(() => false, ttl + LOOKED_MS);
    await done(stage, `a write of ${key}`, client.put(key, 'brief', { ttl: random.int(...TTL_MS) }));
    engine.resume();
    client.close();

    await until(() => false, LOOKED_MS);
    const keepers = (): string[] => keepersOf(stage, shard.id, key);
    if (!(await until(() => keepers().length === 0, GONE_MS)))
      fail(`${shardName(shard.id)} on ${keepers()} still stores ${key}, despite a TTL under 1 s`);
  },
};

function keepersOf({ cluster }: Stage, shard: number, key: string): string[] {
  const row = recordKey(Buffer.from(key));
  const keeps = ({ group, replica }: ReplicaView): boolean =>
    group === shard && (replica.engine as SimEngine).first(row, keyAfter(row)) !== undefined;
  return cluster.replicas().flatMap((view) => (keeps(view) ? view.node : []));
}
