import { expect, it } from 'vitest';
import { ShardClient, type ShardClientOptions } from '../../../../src/kv/cluster/replica/shard-client.ts';
import type { CopyRequest } from '../../../../src/kv/cluster/replica/shard-methods.ts';
import { shardMethods } from '../../../../src/kv/cluster/replica/shard-methods.ts';
import { ShardPortAdapter, type ShardPortOptions } from '../../../../src/kv/reshard/migration/shard-port-adapter.ts';
import { SimClock, SimScheduler } from '../../../support/clock.ts';
import { stubRpc } from '../../cluster/rpc/stub-rpc.ts';

it('gives a leader that is found late only the remaining copy timeout', async () => {
  const scheduler = new SimScheduler();
  const clock = new SimClock(scheduler);
  const electedMs = clock.monotonicMs() + 3_000;
  const givenMs: number[] = [];
  const copy = async ({ timeoutMs }: CopyRequest) => {
    if (clock.monotonicMs() < electedMs) return { ok: false, leader: null };
    givenMs.push(timeoutMs);
    return { ok: true, value: { kind: 'copied' } };
  };
  const rpc = stubRpc({ clock });
  rpc.serve(shardMethods.copy, copy as never);
  const shardClient = new ShardClient({
    rpc,
    clock,
    maps: { replicasOf: () => ['n1'] },
    leaders: { candidate: () => 'n1', invalidate: () => {} },
  } as unknown as ShardClientOptions);
  const port = new ShardPortAdapter({ clock, shardClient, rpc } as unknown as ShardPortOptions);
  const copied = port.copy(
    {
      from: 1,
      to: 2,
      move: 7,
      slots: [[0, 9]],
      since: null,
      maxRate: null,
      cursor: null,
      throttled: true,
      writeDelayMs: 0,
    },
    10_000,
  );
  await scheduler.runFor(4_000);
  await copied;
  expect(givenMs).toEqual([7_000]);
});
