/** The order in which scripts run, with threads that only pretend to run them, on a fake clock. */
import { afterEach, beforeEach, expect, it, vi } from 'vitest';
import { Workspace } from '../../../../src/kv/redis/keyspace/workspace.ts';
import { MAX_SCRIPT_MS, MAX_WAIT_MS } from '../../../../src/kv/redis/scripts/script-pool.ts';
import type { WorkerRequest, WorkerResponse } from '../../../../src/kv/redis/scripts/script-worker.ts';
import { type Run, stoppedRun } from '../../../../src/kv/redis/steps/step.ts';
import { ScriptNode } from './script-node.ts';

/** The share of the processor that a thread gets. */
let share: number;
let node: ScriptNode;

/** A script takes as many milliseconds as its argument says, and returns the timeout of its thread. */
async function run({ jobs, timeoutMs }: WorkerRequest): Promise<WorkerResponse> {
  const { snapshot, steps } = jobs[0]!;
  const neededMs = Number(steps[0]!.calls[0]![3]);
  const elapsedMs = Math.min(neededMs / share, timeoutMs);
  await new Promise((resolve) => setTimeout(resolve, elapsedMs));
  const base = { invalid: [], stepMs: elapsedMs * share, waitedMs: elapsedMs * (1 - share) };
  if (elapsedMs === timeoutMs)
    return { ...base, runs: [], stop: { cause: 'time', run: stoppedRun(new Workspace(snapshot), 0) } };
  const results = [{ reply: timeoutMs, database: 0, accesses: null }];
  const completed: Run = {
    kind: 'completed',
    results,
    reads: [],
    missing: [],
    missingValues: [],
    writes: [],
    costBytes: 0,
  };
  return { ...base, runs: [completed], stop: null };
}

beforeEach(() => {
  vi.useFakeTimers();
  share = 1;
  node = new ScriptNode(() => ({ run, end: async () => {} }), Date.now);
});
afterEach(() => void vi.useRealTimers());

type Connection = ReturnType<ScriptNode['connect']>;

async function timed(connection: Connection, source: string, neededMs: number) {
  const startMs = Date.now();
  let result: { reply: unknown; ms: number } | undefined;
  void connection('EVAL', source, '0', String(neededMs)).then((reply) => {
    result = { reply, ms: Date.now() - startMs };
  });
  while (result === undefined) await vi.advanceTimersToNextTimerAsync();
  return result;
}

/** Sends endless scripts on 100 connections, each time that the last has failed. */
function attack(token: string, sourceOf: (count: number) => string): void {
  let count = 0;
  const loop = async (connection: Connection): Promise<void> => {
    for (;;) await connection('EVAL', sourceOf(count++), '0', 'Infinity');
  };
  for (let i = 0; i < 100; i++) void loop(node.connect(token));
}

it.each([
  ['another token', 'b', (count: number) => `endless ${count}`],
  ['the same token and one script', 'a', () => 'endless'],
  ['the same token and ever new scripts', 'a', (count: number) => `endless ${count}`],
])('runs short scripts promptly during an attack with %s', async (_, token, sourceOf) => {
  await timed(node.connect(), 'known', 1);
  attack(token, sourceOf);
  for (let i = 0; i < 20; i++) {
    for (const source of [`new ${i}`, 'known']) expect((await timed(node.connect(), source, 1)).ms).toBeLessThan(60);
    await vi.advanceTimersByTimeAsync(500);
  }
  expect(node.pool.stops.time).toBeGreaterThan(5);
});

it('does not take a script for slow because other connections pass it slow arguments', async () => {
  await timed(node.connect(), 'loop', 1);
  attack('a', () => 'loop');
  await vi.advanceTimersByTimeAsync(3_000);
  expect((await timed(node.connect(), 'loop', 1)).ms).toBeLessThan(60);
});

it('lets clients take turns with slow scripts, and bounds the wait', async () => {
  attack('b', () => 'endless');
  expect(await timed(node.connect('a'), 'slow', 100)).toEqual({
    reply: MAX_SCRIPT_MS,
    ms: expect.toSatisfy((ms) => ms < MAX_SCRIPT_MS + 200),
  });
  await vi.advanceTimersByTimeAsync(MAX_WAIT_MS + MAX_SCRIPT_MS);
  expect(node.pool.stops.busy).toBeGreaterThan(90);
});

it('sends a slow script straight to the slow thread, until it is fast again', async () => {
  const connection = node.connect();
  expect((await timed(connection, 'script', 100)).ms).toBeGreaterThan(100);
  expect((await timed(connection, 'script', 100)).ms).toBe(100);
  expect((await timed(connection, 'script', 1)).reply).toBe(MAX_SCRIPT_MS);
  expect((await timed(connection, 'script', 1)).reply).toBeLessThan(MAX_SCRIPT_MS);
});

it('does not send a whole pipeline to the slow thread after one slow script', async () => {
  const connection = node.connect();
  await timed(connection, 'slow', 100);
  const replies = Promise.all([1, 2].map(() => connection('EVAL', 'short', '0', '1')));
  await vi.runAllTimersAsync();
  expect((await replies)[1]).toBeLessThan(MAX_SCRIPT_MS);
});

it('starts no waiting slow script once the node is stopping', async () => {
  const replies = Promise.all([1, 2, 3].map(() => node.connect()('EVAL', 'endless', '0', 'Infinity')));
  await vi.advanceTimersByTimeAsync(100);
  node.pool.stop();
  await vi.runAllTimersAsync();
  await replies;
  expect(node.pool.stops.time).toBe(1);
});

it('keeps a short script in the fast thread on a busy machine', async () => {
  share = 0.02;
  expect((await timed(node.connect(), 'script', 1)).reply).toBeLessThan(MAX_SCRIPT_MS);
});

it('reports a timeout if the deadline of a script passes while it waits', async () => {
  void node.connect()('EVAL', 'first', '0', '5');
  const deadlineMs = Date.now() + 1;
  const { reply } = await timed(
    node.connect('b', () => Date.now() >= deadlineMs),
    'second',
    1,
  );
  expect(reply).toEqual({ code: 'unavailable', error: expect.stringContaining('timed out while it waited') });
});

it('adds up the values of a snapshot once', async () => {
  const { pool } = node;
  const submit = vi.spyOn(pool, 'run');
  await timed(node.connect(), 'slow', 100);
  const [snapshot, steps] = submit.mock.lastCall!;
  const scan = vi.spyOn(snapshot.keys, 'values');
  await Promise.all([pool.run(snapshot, steps, 'a'), vi.runAllTimersAsync()]);
  expect(scan).toHaveBeenCalledOnce();
});
