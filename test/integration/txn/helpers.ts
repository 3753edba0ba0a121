/** Sends transactions to a simulated cluster over HTTP, and observes the entries that they produce. */
import { expect, onTestFinished } from 'vitest';
import type { Op, OpResult } from '../../../src/kv/api/index.ts';
import { Coordinator } from '../../../src/kv/data/txn/coordinator.ts';
import { decodeCommand, type KvCommand, type KvResult, KvStateMachine } from '../../../src/kv/storage/store/index.ts';
import { slotOfKey } from '../../../src/shardctrl/index.ts';
import { keysIn } from '../../kv/storage/store/support/moves.ts';
import { spyOn } from '../../sim/common/spy.ts';
import { type SimCluster, unwrap } from '../../support/sim-cluster.ts';

interface Reply {
  readonly status: number;
  readonly succeeded: boolean;
  readonly results: readonly OpResult[];
  readonly detail?: string;
}

interface Options {
  readonly node?: string;
  readonly idempotencyKey?: string;
  readonly timeout?: string;
}

export async function send(
  cluster: SimCluster,
  body: object,
  { node = 'n1', idempotencyKey, timeout = '8s' }: Options = {},
): Promise<Reply> {
  const response = await cluster.http.send({
    method: 'POST',
    url: `http://${node}:80/v1/txn?timeout=${timeout}`,
    headers: idempotencyKey === undefined ? {} : { 'idempotency-key': idempotencyKey },
    body: Buffer.from(JSON.stringify(body)),
    timeoutMs: 60_000,
  });
  return { ...JSON.parse(Buffer.from(response.body).toString()), status: response.status };
}

export const run = (cluster: SimCluster, body: object, options?: Options): Promise<Reply> =>
  cluster.settle(send(cluster, body, options));

/** Lets the transactions reach their homes at one instant and in this order. `endedMs` counts from that instant. */
export async function together(
  cluster: SimCluster,
  requests: readonly (readonly [body: object, options?: Options])[],
): Promise<(Reply & { readonly endedMs: number })[]> {
  let startedMs = 0;
  const held: (() => void)[] = [];
  const restore = spyOn(
    Coordinator.prototype,
    'execute',
    (execute) =>
      function (this: Coordinator, home, txn, waiter) {
        startedMs = txn.startedMs;
        held.push(() => execute.call(this, home, { ...txn, startedMs }, waiter));
      },
  );
  onTestFinished(restore);
  const replies = [];
  for (const [body, options] of requests) {
    const count = replies.push(
      send(cluster, body, options).then((reply) => ({ ...reply, endedMs: cluster.scheduler.nowMs })),
    );
    await cluster.until(() => held.length === count, 'the transaction to arrive');
  }
  restore();
  const startMs = cluster.scheduler.nowMs;
  for (const execute of held) execute();
  return (await cluster.settle(Promise.all(replies))).map((reply) => ({ ...reply, endedMs: reply.endedMs - startMs }));
}

/** Returns a key of the shard. Among several, the one with the smallest prefix is the anchor. */
export const keyOn = (cluster: SimCluster, shard: number, prefix: string): string =>
  keysIn(cluster.nodes[0]!.maps.shard(shard)!.slots, 1, prefix)[0]!;

export const transfer = (from: string, to: string): { success: Op[] } => ({
  success: [
    { op: 'incr', key: from, by: -1 },
    { op: 'incr', key: to, by: 1 },
  ],
});

export const readAll = (keys: readonly string[]): { success: Op[] } => ({
  success: keys.map((key) => ({ op: 'get', key })),
});

export async function startMove(cluster: SimCluster, key: string, to: number): Promise<void> {
  const request = { slots: String(slotOfKey(Buffer.from(key))), to: `s${to}`, dry_run: false };
  unwrap(await cluster.settle(cluster.nodes[0]!.admin.move(request, 8_000)));
}

/** Calls `listener` whenever a replica has applied a command, until the test ends. */
export function onApply(listener: (command: KvCommand, result: KvResult) => void): void {
  const restore = spyOn(
    KvStateMachine.prototype,
    'apply',
    (apply) =>
      function (this: KvStateMachine, entry) {
        const result = apply.call(this, entry);
        const decoded = decodeCommand(entry.data);
        if ('command' in decoded) listener(decoded.command, result);
        return result;
      },
  );
  onTestFinished(restore);
}

/** Treats every transaction as wide until the test ends, so that it gets a solo commit. */
export function useSoloCommits(): void {
  const restore = spyOn(
    Coordinator.prototype,
    'execute',
    (execute) =>
      function (this: Coordinator, home, txn, waiter) {
        execute.call(this, home, { ...txn, limitsStoredBytes: true }, waiter);
      },
  );
  onTestFinished(restore);
}

/** The commands that only a solo commit has. */
export const SOLO_STEPS: readonly KvCommand['kind'][] = ['txn_begin', 'txn_prepare', 'txn_decide'];

/** Runs `fault` once, right after the first replica has applied a command of this kind. */
export function afterFirst(cluster: SimCluster, kind: KvCommand['kind'], fault: () => void): void {
  let fired = false;
  onApply((command) => {
    if (fired || command.kind !== kind) return;
    fired = true;
    cluster.scheduler.after(0, fault);
  });
}

/** Waits until no shard has a lock or a transaction record. */
export async function expectNoLeftovers(cluster: SimCluster): Promise<void> {
  const isClean = ({ id }: { id: number }) => cluster.leaderOf(id) !== null && cluster.shard(id).txns.bytes === 0;
  await cluster.until(() => cluster.nodes[0]!.maps.map!.shards.every(isClean), 'transactions to finish', 10_000);
  expect(cluster.errors).toEqual([]);
}
