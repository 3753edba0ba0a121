/** `npm run bench -- redis`: what large collections and scripts cost, relative to simpler commands in the same run. */

import { type Resp, RespClient } from '../../src/kv/chaos/support/resp-client.ts';
import { readFlags, whole } from '../command-line.ts';
import { withCluster } from './support/cluster.ts';
import { figure, MACHINE, print, times } from './support/output.ts';
import { warmUp } from './support/warm-up.ts';

const flags = readFlags(
  {
    script: 'bench redis',
    about: 'Measure large collections and scripts over the Redis protocol.',
    examples: { '--clients 48': 'with more connections' },
  },
  {
    clients: { ...whole('number of connections, over three nodes', 2), default: '12' },
    seconds: { ...whole('duration of each measurement'), default: '3' },
    rounds: { ...whole('number of rounds after the warm-up'), default: '3' },
  },
);

/** The caller passes a counter as the time, so the window always holds about 100 entries and every call writes. */
const SLIDING_WINDOW = `
redis.call('zremrangebyscore', KEYS[1], '-inf', ARGV[1] - 100)
if redis.call('zcard', KEYS[1]) >= 1000 then return 0 end
redis.call('zadd', KEYS[1], ARGV[1], 'request-' .. ARGV[1])
redis.call('pexpire', KEYS[1], 60000)
return 1`;
const DECLARED = "return redis.call('hset', KEYS[2], 'id', redis.call('incr', KEYS[1]))";
const DERIVED = "return redis.call('hset', 'item:' .. redis.call('incr', KEYS[1]), 'id', 1)";

type Command = (sequence: number) => (string | number)[];
/** With `others`, only the first connection sends the measured command. */
const CASES: Record<string, { measured: Command; others?: Command }> = {
  'SISMEMBER, 100 members': { measured: (n) => ['sismember', 'small', n % 200] },
  'SISMEMBER, 50,000 members': { measured: (n) => ['sismember', 'large', n % 100_000] },
  'GET beside the small set': { measured: () => ['get', 'k'], others: (n) => ['sismember', 'small', n] },
  'GET beside the large set': { measured: () => ['get', 'k'], others: (n) => ['sismember', 'large', n] },
  SET: { measured: (n) => ['set', `k${n % 10_000}`, 'value'] },
  'sliding window on one key': { measured: (n) => ['eval', SLIDING_WINDOW, 1, 'window', n] },
  'declared key, hot counter': {
    measured: (n) => ['eval', DECLARED, 2, 'id', `own:${n}`],
    others: () => ['incr', 'id'],
  },
  'derived key, hot counter': { measured: () => ['eval', DERIVED, 1, 'id'], others: () => ['incr', 'id'] },
};

function check(reply: Resp): void {
  if (typeof reply === 'object' && reply !== null && '-' in reply) throw new Error(String(reply['-']));
}

console.log(`${flags.clients} connections, on ${MACHINE}`);
await withCluster({ redis: true }, async ({ nodes }) => {
  const clients = await Promise.all(
    Array.from({ length: flags.clients }, (_, i) => RespClient.connect(nodes[i % 3]!.redis!)),
  );
  for (const [key, length] of [
    ['small', 100],
    ['large', 50_000],
  ] as const)
    check(await clients[0]!.call('sadd', key, ...Array.from({ length }, (_, i) => i)));
  const cases = Object.entries(CASES).map(([name, commands]) => ({ name, ...commands, count: 0 }));
  let sequence = 0;
  /** Returns how many of the measured commands were answered. */
  async function round({ measured, others }: (typeof CASES)[string]): Promise<number> {
    const endMs = performance.now() + 1_000 * flags.seconds;
    let count = 0;
    const work = async (client: RespClient, i: number): Promise<void> => {
      const command = (i > 0 && others) || measured;
      while (performance.now() < endMs) {
        check(await client.call(...command(sequence++)));
        if (command === measured) count++;
      }
    };
    await Promise.all(clients.map(work));
    return count;
  }
  for (const each of cases) await warmUp(() => round(each));
  for (let i = 0; i < flags.rounds; i++) for (const each of cases) each.count += await round(each);
  for (const [i, { name, count }] of cases.entries())
    print(
      name,
      `${figure(count / flags.rounds / flags.seconds)}/s`,
      i % 2 === 0 ? '' : times(count / cases[i - 1]!.count),
    );
  for (const client of clients) client.close();
});
