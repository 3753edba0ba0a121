import { expect, it } from 'vitest';
import * as z from 'zod';
import { Deadline } from '../../../../src/kv/cluster/rpc/deadline.ts';
import { Retry, type RetryPolicy } from '../../../../src/kv/cluster/rpc/retry.ts';
import type { CallResult } from '../../../../src/kv/cluster/rpc/rpc.ts';
import { defineMethod, Method, pack } from '../../../../src/kv/cluster/rpc/typed-rpc.ts';
import { delay } from '../../../../src/kv/cluster/rpc/waiting.ts';
import { SimClock, SimScheduler } from '../../../support/clock.ts';
import { stubRpc } from './stub-rpc.ts';

const method = defineMethod(Method.List, z.null(), z.null());
const POLICY = { delayMs: 10, attemptMs: (timeouts: number) => 100 * 2 ** timeouts };
const REPLY: CallResult = { kind: 'reply', body: pack(null) };

/** Nodes without an entry in `results` time out. `run` never succeeds, and returns "node@time+timeout" per request. */
function setup(results: Record<string, CallResult>, policy: RetryPolicy = POLICY) {
  const scheduler = new SimScheduler();
  const clock = new SimClock(scheduler);
  const calls: string[] = [];
  const rpc = stubRpc({
    clock,
    async call(to, _method, _body, timeoutMs) {
      calls.push(`${to}@${scheduler.nowMs}+${timeoutMs}`);
      return results[to] ?? delay(clock, timeoutMs).then(() => ({ kind: 'lost' }));
    },
  });
  async function loop(nodes: string[], retry: Retry): Promise<void> {
    do await retry.request(retry.pick(nodes)!, method, () => null);
    while (await retry.again());
  }
  async function run(nodes: string[], timeoutMs: number, isCancelled?: () => boolean): Promise<string[]> {
    const retry = new Retry({ clock, rpc }, new Deadline(clock, timeoutMs, isCancelled), policy);
    await Promise.all([loop(nodes, retry), scheduler.runFor(10_000)]);
    return calls.splice(0);
  }
  return { scheduler, rpc, run };
}

it('tries the nodes in turn while the delay fits before the deadline', async () => {
  expect(await setup({ a: REPLY, b: REPLY }).run(['a', 'b'], 30)).toEqual(['b@0+30', 'a@10+20', 'b@20+10']);
});

it('extends the timeout only after a timeout, and never beyond the deadline', async () => {
  const calls = await setup({ a: REPLY }).run(['a', 'b'], 500);
  expect(calls).toEqual(['b@0+100', 'a@110+200', 'b@120+200', 'a@330+170', 'b@340+160']);
});

it('backs off after an error reply, but leaves time for a last attempt', async () => {
  const calls = await setup({ a: REPLY, b: { kind: 'error', message: 'boom' } }).run(['a', 'b'], 800);
  expect(calls).toEqual(['b@0+100', 'a@500+100', 'b@510+100', 'a@790+10']);
});

it('makes no further attempt once it is cancelled, even during the delay', async () => {
  const { scheduler, run } = setup({ a: REPLY });
  expect(await run(['a'], 1_000, () => scheduler.nowMs >= 15)).toEqual(['a@0+100', 'a@10+100']);
});

it('skips a node that failed another call at first, and clears it by a reply other than a heartbeat', async () => {
  const results: Record<string, CallResult> = { a: REPLY, b: { kind: 'unsent' } };
  const { rpc, run } = setup(results);
  await run(['b'], 5);
  results.b = REPLY;
  await rpc.request('b', { ...method, id: Method.Hello }, null, 100);
  expect(rpc.suspectsLast(['b', 'a'])).toEqual(['a', 'b']);
  // The first call is the heartbeat.
  expect((await run(['a', 'b'], 30)).map((call) => call[0])).toEqual(['b', 'a', 'a', 'b']);
  expect(rpc.suspectsLast(['b', 'a'])).toEqual(['b', 'a']);
});

it('leaves a frozen peer in any attempt, but in only one', async () => {
  const policy: RetryPolicy = { delayMs: 10, attemptMs: () => 2_000, leavesFrozenPeer: true };
  const calls = await setup({ b: REPLY }, policy).run(['a', 'b'], 5_000);
  // The calls with a timeout of 300 ms are pings.
  expect(calls.slice(0, 6)).toEqual(['b@0+2000', 'a@10+2000', 'a@210+300', 'b@520+2000', 'a@530+2000', 'b@2540+2000']);
});
