/** Runs the Redis workload from `src/kv/chaos/client-workloads` against real nodes. */
import { HistoryRecorder } from '../../../src/kv/chaos/checker/history.js';
import type { Connect } from '../../../src/kv/chaos/client-workloads/redis/client.js';
import { RedisWorkload } from '../../../src/kv/chaos/client-workloads/redis/workload.js';
import type { Call } from '../../../src/kv/chaos/client-workloads/workload.js';
import type { SimRandom } from '../../../src/kv/chaos/support/random.js';
import { RespClient } from '../../../src/kv/chaos/support/resp-client.js';
import { sleep } from '../../../src/kv/chaos/support/sleep.js';
import { THINK_MS } from './clients.js';
import type { Finding, Workload } from './workload.js';

const CLIENTS = 4;
/** The history file has only the end of each list that was read. Whole lists would take gigabytes in a long run. */
const MAX_LOGGED_BYTES = 24;

const shortened = (reply: unknown): unknown =>
  Array.isArray(reply) ? reply.map(shortened) : typeof reply === 'string' ? reply.slice(-MAX_LOGGED_BYTES) : reply;

export const REDIS: Workload = {
  name: 'redis',
  description: 'Redis pipelines with MULTI, WATCH, SELECT and FLUSHDB; applied in order, once and in time',
  // It flushes databases, which may hold other data on an existing cluster.
  needsTestbed: true,
  start({ testbed, prefix, random, now, signal, limitMs }) {
    if (testbed === null) throw new Error('invariant: the Redis workload has a testbed');
    const calls: Call[] = [];
    const findings: Finding[] = [];
    const workload = new RedisWorkload({
      prefix,
      // On a saturated machine, a command can wait for seconds before its timeout begins.
      lateMs: limitMs,
      now,
      sleep,
      log: (call) => calls.push({ ...call, result: shortened(call.result) }),
      fail: (message) => findings.push({ workload: 'redis', message }),
    });
    const connectTo =
      (ids: () => readonly string[], stream: SimRandom): Connect =>
      () => {
        const id = stream.pick(ids());
        return RespClient.connect(testbed.cluster.node(id).redis!).then(
          (resp) => ({ node: id, resp, resumedMs: () => testbed.resumedMs.get(id) ?? 0 }),
          () => null,
        );
      };
    const runClient = async (stream: SimRandom): Promise<void> => {
      const connect = connectTo(() => testbed.ids, stream);
      const step = workload.addClient(stream, connect);
      while (!signal.aborted) {
        await step();
        await sleep(stream.between(THINK_MS.min, THINK_MS.max), signal);
      }
    };
    let hasFinalState = false;
    return {
      history: new HistoryRecorder(),
      calls,
      prepare: async () => {},
      async run() {
        await Promise.all(Array.from({ length: CLIENTS }, (_, i) => runClient(random.fork(i))));
      },
      async finish() {
        const connect = connectTo(() => testbed.targets, random);
        await workload.finish(random, connect);
        hasFinalState = true;
        if (workload.writes === 0 && calls.some(({ error }) => error !== undefined))
          throw new Error('no write succeeded before the final step');
      },
      needsFinish: true,
      check() {
        if (hasFinalState) workload.check();
        return findings;
      },
      close: () => workload.close(),
    };
  },
};
