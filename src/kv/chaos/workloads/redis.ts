/** Runs the Redis workload from `src/kv/chaos/client-workloads` against real nodes. */
import { redisChecker } from '../client-workloads/redis/checker.js';
import type { Connect } from '../client-workloads/redis/client.js';
import { RedisWorkload } from '../client-workloads/redis/workload.js';
import type { SimRandom } from '../support/random.js';
import { RespClient } from '../support/resp-client.js';
import { loopClients } from './clients.js';
import type { Workload } from './workload.js';

const CLIENTS = ['redis1', 'redis2', 'redis3', 'redis4'];

export const REDIS: Workload = {
  name: 'redis',
  description: 'Redis pipelines with MULTI, WATCH, SELECT and FLUSHDB; applied in order, once and in time',
  // It flushes databases, which may hold other data on an existing cluster.
  needsTestbed: true,
  needsFinish: true,
  // It pauses between the packets of a pipeline.
  isUnmeasured: true,
  start(context) {
    const { testbed, random } = context;
    if (testbed === null) throw new Error('invariant: the Redis workload has a testbed');
    const workload = new RedisWorkload(context);
    const connectWith =
      (stream: SimRandom): Connect =>
      () => {
        const id = stream.pick(testbed.ids);
        return RespClient.connect(testbed.cluster.node(id).redis!).then(
          (resp) => ({ node: id, resp, resumedMs: () => testbed.resumedMs.get(id) ?? 0 }),
          () => null,
        );
      };
    const steps = new Map(CLIENTS.map((name, i) => [name, workload.addClient(random.fork(i), connectWith(random))]));
    return {
      run: () => loopClients(context, CLIENTS, (name) => steps.get(name)!()),
      finish: () => workload.finish(random, connectWith(random)),
      close: () => workload.close(),
    };
  },
  // On a saturated machine, a command can wait for seconds before its timeout begins.
  checker: (env) => redisChecker({ ...env, lateMs: env.limitMs }),
};
