/**
 * Checks that a key expires even if its row had not reached the engine when the leader scanned for expired keys. It is
 * the last write, so no later expiry can trigger the scan that would hide the bug.
 */
import { keyAfter, recordKey } from '../../../../src/kv/storage/store/format/key-layout.ts';
import { shardName } from '../../../../src/shardctrl/index.ts';
import type { SimEngine } from '../../../support/engine/sim-engine-handle.ts';
import { newestLeaderOf, type ReplicaView } from '../../invariants/invariant.ts';
import { clientOf, complete, keysOf } from '../helpers/client-requests.ts';
import { healthyMap } from '../helpers/healthy-map.ts';
import type { Scenario, ScenarioContext } from '../scenario.ts';

const TTL_MS = [100, 300] as const;
/** Longer than the 100 ms expiry scan interval. */
const SCAN_MS = 120;
/** Generous, because clock faults can delay expiry. */
const GONE_MS = 30_000;

export const expiryWithStalledEngine: Scenario = {
  randomLabel: 'late rows',
  probability: 0.05,
  async play(context, random) {
    const { cluster, fail, until } = context;
    const map = healthyMap(context);
    if (map === null) return;
    const shard = random.pick(map.shards);
    const [lock, key] = keysOf(shard, 'late', 2);
    const leader = newestLeaderOf(cluster.replicas(), shard.id);
    if (lock === undefined || key === undefined || leader === undefined) return;
    const engine = leader.replica.engine as SimEngine;
    const client = clientOf(context, map, random);

    // A deleted key with a TTL triggers a scan that finds nothing. That scan waits for the stalled engine.
    const ttlMs = random.int(...TTL_MS);
    const released = client.put(lock, 'held', { ttlMs }).then(() => {
      engine.stall();
      return client.delete(lock);
    });
    await complete(context, 'acquiring and releasing a lock', released);
    await until(() => false, ttlMs + SCAN_MS);
    await complete(context, `a write of ${key}`, client.put(key, 'brief', { ttlMs: random.int(...TTL_MS) }));
    engine.resume();
    client.close();

    await until(() => false, SCAN_MS);
    const holders = (): string[] => holdersOf(context, shard.id, key);
    if (!(await until(() => holders().length === 0, GONE_MS)))
      fail(`${shardName(shard.id)} on ${holders()} still stores ${key}, despite a TTL under 1 s`);
  },
};

function holdersOf({ cluster }: ScenarioContext, shard: number, key: string): string[] {
  const row = recordKey(Buffer.from(key));
  const keeps = ({ group, replica }: ReplicaView): boolean =>
    group === shard && (replica.engine as SimEngine).first(row, keyAfter(row)) !== undefined;
  return cluster.replicas().flatMap((view) => (keeps(view) ? view.node : []));
}
