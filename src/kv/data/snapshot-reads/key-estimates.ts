/** Adds up the shards' estimates of the keys with some prefixes. See docs/design/redis.md. */

import * as z from 'zod';
import { readBarrier } from '../../../raft/index.ts';
import type { KeyEstimate, KvService } from '../../api/index.ts';
import { readState } from '../../cluster/replica/state-access.ts';
import { Deadline } from '../../cluster/rpc/deadline.ts';
import { Retry } from '../../cluster/rpc/retry.ts';
import { defineMethod, Method } from '../../cluster/rpc/typed-rpc.ts';
import { readShard } from './replica-reads.ts';
import type { SnapshotOptions } from './snapshot-service.ts';

const estimate = z.object({ keys: z.number(), expiring: z.number(), ttlSumMs: z.number() });
const estimateMethod = defineMethod(
  Method.EstimateKeys,
  z.object({
    shard: z.number(),
    prefixes: z.array(z.custom<Buffer>(Buffer.isBuffer)).readonly(),
    timeoutMs: z.number(),
  }),
  z.object({ estimates: z.array(estimate) }).nullable(),
);

/** Serves the estimates of this node's replicas, and returns `KvService.estimateKeys`. */
export function serveEstimates(options: SnapshotOptions): KvService['estimateKeys'] {
  const { clock, clusterClock, host, leaders, maps, rpc } = options;
  rpc.serve(estimateMethod, async ({ shard, prefixes, timeoutMs }) => {
    const replica = leaders.localReplica(shard);
    if (replica === undefined || !(await readBarrier(replica, clock, timeoutMs))) return null;
    const estimates = await readState(host, replica, (machine) => machine.estimateKeys(prefixes, clusterClock.nowMs()));
    return estimates && { estimates };
  });
  return async (prefixes, timeoutMs) => {
    if (maps.map === null) return null;
    const deadline = new Deadline(clock, timeoutMs);
    const retry = new Retry(options, deadline, { delayMs: 0, attemptMs: () => timeoutMs });
    const responses = await Promise.all(
      maps.map.shards
        .filter(({ slots }) => slots.length > 0)
        .map(({ id }) => readShard(options, { retry, deadline }, estimateMethod, { shard: id, prefixes })),
    );
    if (responses.includes(null)) return null;
    return prefixes.map((_, i) => {
      const sum = (field: keyof KeyEstimate) => responses.reduce((sum, each) => sum + each!.estimates[i]![field], 0);
      return { keys: sum('keys'), expiring: sum('expiring'), ttlSumMs: sum('ttlSumMs') };
    });
  };
}
