/** Counts the work of a transaction in a whole cluster of three nodes, so that nothing is done twice unnoticed. */
import { afterAll, afterEach, beforeAll, expect, it, vi } from 'vitest';
import { RemoteShards } from '../../../src/kv/data/txn/txn-rpc.ts';
import { put as definition } from '../../../src/kv/storage/store/commands/put.ts';
import { definitionOfTag } from '../../../src/kv/storage/store/registry.ts';
import { RaftCore } from '../../../src/raft/core/raft-core.ts';
import { SimCluster } from '../../support/sim-cluster.ts';
import { expectNoLeftovers, keyOn, run, send } from './helpers.ts';

let cluster: SimCluster;

beforeAll(async () => {
  cluster = await SimCluster.healthy({ nodes: 3, shards: 2 });
});
afterEach(() => void vi.restoreAllMocks());
afterAll(() => expect(cluster.errors).toEqual([]));

const puts = (...keys: string[]) => ({ success: keys.map((key) => ({ op: 'put', key, value: 'v' })) });

function count() {
  const encode = vi.spyOn(definition, 'encode');
  const decode = vi.spyOn(definition, 'decode');
  const execute = vi.spyOn(definition, 'applyTo');
  const calls = vi.spyOn(RemoteShards.prototype, 'send');
  const appends = vi.spyOn(RaftCore.prototype, 'propose');
  const barriers = vi.spyOn(RaftCore.prototype, 'readIndex');
  const kindsOf = (entries: readonly Uint8Array[]) =>
    entries.map((entry) => definitionOfTag(entry[1]!)?.kind ?? '').filter((kind) => kind.startsWith('txn'));
  return {
    /** Of the put to this key. */
    of(key: string) {
      const within = (ops: { key: Uint8Array }[]) => ops.filter((op) => String(op.key) === key).length;
      return {
        encodes: within(encode.mock.calls.map(([op]) => op)),
        decodes: within(decode.mock.results.map(({ value }) => value)),
        executions: within(execute.mock.calls.map(([, op]) => op)),
      };
    },
    calls: () => calls.mock.calls.map(([, { kind }]) => kind),
    /** The entries of each append to a log, and whether the followers are told of its commit at once. */
    appends: () =>
      appends.mock.calls
        .map(([entries, isAnnounced]) => ({ kinds: kindsOf(entries), isAnnounced }))
        .filter(({ kinds }) => kinds.length > 0),
    barriers: () => barriers.mock.calls.length,
  };
}

async function finish(): Promise<void> {
  await expectNoLeftovers(cluster);
  await cluster.untilApplied();
}

it.for(['n1', 'n2', 'n3'])('on one shard, through %s', async (node) => {
  const [a, b] = [keyOn(cluster, 1, 'a'), keyOn(cluster, 1, 'b')];
  const work = count();
  expect((await run(cluster, puts(a, b), { node, idempotencyKey: node })).status).toBe(200);
  await finish();
  for (const key of [a, b]) expect(work.of(key)).toEqual({ encodes: 1, decodes: 3, executions: 3 });
  expect(work.appends()).toEqual([{ kinds: ['txn'], isAnnounced: false }]);
  expect(work.calls()).toEqual([]);
});

it.for(['n1', 'n2', 'n3'])('on two shards, through %s', async (node) => {
  const [a, b] = [keyOn(cluster, 1, 'a'), keyOn(cluster, 2, 'b')];
  const work = count();
  expect((await run(cluster, puts(a, b), { node, idempotencyKey: `two-${node}` })).status).toBe(200);
  await finish();
  expect(work.of(a)).toEqual({ encodes: 1, decodes: 3, executions: 3 });
  // The replicas of both shards decode it. The participant's leader also runs it for the vote.
  expect(work.of(b)).toEqual({ encodes: 1, decodes: 6, executions: 4 });
  expect(work.appends()).toEqual(
    ['txn_lock', 'txn_commit', 'txn_finish', 'txn_forget'].map((kind) => ({ kinds: [kind], isAnnounced: false })),
  );
  expect(work.calls()).toEqual(['txn_lock', 'txn_finish']);
});

it('on two shards takes two appends and no read barrier if another commit has just ended', async () => {
  const body = (i: number) => puts(keyOn(cluster, 1, `a${i}`), keyOn(cluster, 2, `b${i}`));
  const node = cluster.leaderOf(1)!;
  const work = count();
  const first = send(cluster, body(1), { node });
  await cluster.until(() => work.calls().length > 0, 'the first lock');
  const barriers = work.barriers();
  await cluster.settle(Promise.all([first, send(cluster, body(2), { node })]));
  expect(work.barriers()).toBe(barriers);
  await finish();
  const appends = work.appends().map(({ kinds }) => kinds.join(' '));
  expect(appends.filter((kinds) => kinds !== 'txn_forget')).toEqual([
    'txn_lock',
    'txn_commit',
    'txn_finish txn_lock',
    'txn_commit',
    'txn_finish',
  ]);
});
