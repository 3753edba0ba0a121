/** The leader retry loop, through the shard and controller clients. */

import { expect, it } from 'vitest';
import { ControllerClient } from '../../../../src/kv/cluster/map/controller-client.ts';
import { ShardMapCache } from '../../../../src/kv/cluster/map/shard-map-cache.ts';
import { ShardClient } from '../../../../src/kv/cluster/replica/shard-client.ts';
import { shardMethods } from '../../../../src/kv/cluster/replica/shard-methods.ts';
import type { CallResult } from '../../../../src/kv/cluster/rpc/rpc.ts';
import { pack } from '../../../../src/kv/cluster/rpc/typed-rpc.ts';
import { SimClock, SimScheduler } from '../../../support/clock.ts';
import { newClusterClock } from '../../../support/cluster-clock.ts';
import { stubRpc } from '../rpc/stub-rpc.ts';

const ERROR: CallResult = { kind: 'error', message: 'handler failed: boom' };
const reply = (value: unknown): CallResult => ({ kind: 'reply', body: pack(value) });

/** `calls` collects "node@time" for each attempt. */
function setup(respond: (to: string) => CallResult) {
  const scheduler = new SimScheduler();
  const clock = new SimClock(scheduler);
  const calls: string[] = [];
  const call = async (to: string): Promise<CallResult> => {
    calls.push(`${to}@${scheduler.nowMs}`);
    return respond(to);
  };
  let leader = 'n2';
  const leaders = {
    candidate: () => leader,
    invalidate: () => {},
    hint: (_group: number, node: string) => {
      leader = node;
    },
  };
  const options = { clock, rpc: stubRpc({ clock, call }), leaders, maps: new ShardMapCache(), members: () => [] };
  const { deadlines } = newClusterClock(clock, 3);
  const settle = async (promise: Promise<unknown>) =>
    (await Promise.all([promise.catch(String), scheduler.runFor(5_000)]))[0];
  return {
    calls,
    query: (timeoutMs: number) =>
      settle(new ShardClient(options).call(1, shardMethods.ready, { kind: 'ready', shard: 1 }, timeoutMs)),
    propose: () => settle(new ControllerClient({ ...options, deadlines }).propose({ kind: 'reshard', shards: 2 }, 120)),
  };
}

it('follows only the first redirect without a delay', async () => {
  const { calls, query } = setup((to) => reply({ ok: false, leader: to === 'n2' ? 'n3' : 'n2' }));
  await query(60);
  expect(calls).toEqual(['n2@0', 'n3@0', 'n2@25', 'n3@50']);
});

it('backs off after error replies and reports the last one', async () => {
  const { calls, query } = setup(() => ERROR);
  expect(await query(1_000)).toContain('(n2: handler failed: boom)');
  expect(calls).toEqual(['n2@0', 'n2@500', 'n2@975']);
});

it.each<[string, string, number, CallResult]>([
  ['an error reply', 'unknown', 1, ERROR],
  ['a lost call', 'unknown', 1, { kind: 'lost' }],
  ['a leader change', 'unknown', 1, reply({ ok: false, leader: null, unknown: true })],
  ['a rejection', 'unavailable', 3, reply({ ok: false, leader: null, unknown: false })],
  ['an unsent call', 'unavailable', 3, { kind: 'unsent' }],
])('%s ends a proposal as %s after %i attempts', async (_, kind, attempts, result) => {
  const { calls, propose } = setup(() => result);
  expect(await propose()).toEqual({ kind });
  expect(calls).toHaveLength(attempts);
});
