/** Sending one request to several nodes. The local node is n1. */
import { expect, it } from 'vitest';
import * as z from 'zod';
import { gather } from '../../../../src/kv/cluster/rpc/gather.ts';
import type { CallResult } from '../../../../src/kv/cluster/rpc/rpc.ts';
import { defineMethod, Method, pack } from '../../../../src/kv/cluster/rpc/typed-rpc.ts';
import { SimClock, SimScheduler } from '../../../support/clock.ts';
import { stubRpc } from './stub-rpc.ts';

const method = defineMethod(Method.NodeStatus, z.string(), z.string().nullable());
const reply = (value: unknown): CallResult => ({ kind: 'reply', body: pack(value) });

/** A call to a peer stays in `calls` until the test ends it. */
function setUp(handler: (request: string) => string | Promise<string> = (request) => `local ${request}`) {
  const scheduler = new SimScheduler();
  const calls = new Map<string, { timeoutMs: number; end: (result: CallResult) => void }>();
  const rpc = stubRpc({
    clock: new SimClock(scheduler),
    call: (to, _method, _body, timeoutMs) => new Promise((end) => calls.set(to, { timeoutMs, end })),
  });
  rpc.serve(method, handler);
  return { rpc, calls, scheduler };
}

it('calls all nodes at once, and keeps their order whichever responds first', async () => {
  const { rpc, calls } = setUp();
  const gathered = gather(rpc, ['n3', 'n1', 'n2'], method, 'status', 700);
  expect([...calls].map(([node, { timeoutMs }]) => `${node} ${timeoutMs}`)).toEqual(['n3 700', 'n2 700']);
  calls.get('n2')!.end(reply(null));
  calls.get('n3')!.end(reply('remote'));
  const { replies, missing } = await gathered;
  expect([...replies]).toEqual([
    ['n3', 'remote'],
    ['n1', 'local status'],
    ['n2', null],
  ]);
  expect(missing).toEqual([]);
});

it.each<[string, CallResult]>([
  ['an unsent request', { kind: 'unsent' }],
  ['a lost call', { kind: 'lost' }],
  ['an error', { kind: 'error', message: 'boom' }],
  ['an invalid response', reply(5)],
])('reports %s as a failure of that node only', async (_what, result) => {
  const { rpc, calls } = setUp();
  const gathered = gather(rpc, ['n2', 'n3'], method, 'status', 700);
  calls.get('n2')!.end(result);
  calls.get('n3')!.end(reply('remote'));
  expect(await gathered).toEqual({ replies: new Map([['n3', 'remote']]), failed: ['n2'], missing: ['n2'] });
});

it('reports a skipped peer as missing but not as failed, and never skips the local node', async () => {
  const { rpc, calls } = setUp();
  const gathered = gather(rpc, ['n1', 'n2', 'n3'], method, 'status', 700, (node) => node !== 'n3');
  expect([...calls.keys()]).toEqual(['n3']);
  calls.get('n3')!.end({ kind: 'lost' });
  expect(await gathered).toEqual({ replies: new Map([['n1', 'local status']]), failed: ['n3'], missing: ['n2', 'n3'] });
});

it('applies the timeout to the local node too', async () => {
  const { rpc, scheduler } = setUp(() => new Promise(() => {}));
  const gathered = gather(rpc, ['n1'], method, 'status', 700);
  await scheduler.runFor(700);
  expect((await gathered).failed).toEqual(['n1']);
});
