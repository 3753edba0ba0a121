/**
 * A key goes when its time has come, also where its row was still on its way into the engine while the leader looked for what is due (F64).
 * Under load the next key that is due covers up for one that was overlooked: here it is the last that anybody writes.
 */
import { keyAfter, recordKey } from '../../../../src/kv/store/format/key-layout.js';
import { shardName } from '../../../../src/shardctrl/index.js';
import type { SimEngine } from '../../../support/sim-engine-handle.js';
import { newestLeaderOf, type ReplicaView } from '../../invariants/invariant.js';
import { clientOf, done, keysOf } from '../helpers/client-requests.js';
import { unharmedMap } from '../helpers/healthy-map.js';
import type { Epilogue, Stage } from '../scenario.js';

const TTL_MS = [100, 300] as const;
/** Shards look for what is due ten times a second. */
const LOOKED_MS = 120;
/** Where clocks are wrong a key may live for longer. */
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

    // A lock that is given back leaves the leader something to look for, and nothing to find. It waits for its engine first.
    const ttl = random.int(...TTL_MS);
    const released = client.put(lock, 'held', { ttl }).then(() => {
      engine.stall();
      return client.delete(lock);
    });
    await done(stage, 'taking a lock and giving it back', released);
    await until(() => false, ttl + LOOKED_MS);
    await done(stage, `a write of ${key}`, client.put(key, 'brief', { ttl: random.int(...TTL_MS) }));
    engine.resume();
    client.close();

    await until(() => false, LOOKED_MS);
    const keepers = (): string[] => keepersOf(stage, shard.id, key);
    if (!(await until(() => keepers().length === 0, GONE_MS)))
      fail(`${shardName(shard.id)} on ${keepers()} keeps ${key}, which was to live for less than a second`);
  },
};

function keepersOf({ cluster }: Stage, shard: number, key: string): string[] {
  const row = recordKey(Buffer.from(key));
  const keeps = ({ group, replica }: ReplicaView): boolean =>
    group === shard && (replica.engine as SimEngine).first(row, keyAfter(row)) !== undefined;
  return cluster.replicas().flatMap((view) => (keeps(view) ? view.node : []));
}
