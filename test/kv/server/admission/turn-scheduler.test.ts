import { afterEach, beforeEach, expect, it, vi } from 'vitest';
import { ClientTurnBudget, TurnScheduler } from '../../../../src/kv/server/admission/turn-scheduler.ts';

let scheduler: TurnScheduler;
beforeEach(() => {
  vi.useFakeTimers({ toFake: ['performance'] });
  scheduler = new TurnScheduler();
});
afterEach(() => void vi.useRealTimers());

const nextTurn = () => new Promise(setImmediate);

/** Submits tasks that take `ms` each, and counts those that have run. */
function submit(turns: ClientTurnBudget, tasks: number, ms: number): { done: number } {
  const progress = { done: 0 };
  for (let i = 0; i < tasks; i++) turns.run(() => progress.done++, ms);
  return progress;
}

it('gives clients equal time, whatever the number and cost of their requests', async () => {
  const [cheap, costly] = [
    submit(new ClientTurnBudget(scheduler), 10_000, 0.25),
    submit(new ClientTurnBudget(scheduler), 100, 20),
  ];
  for (let i = 0; i < 400; i++) await nextTurn();
  expect(Math.abs(cheap.done * 0.25 - costly.done * 20)).toBeLessThanOrEqual(30);
  expect(costly.done).toBeGreaterThan(5);
});

it('does not add up the long work of many clients in one turn, and serves each', async () => {
  const clients = Array.from({ length: 30 }, () => submit(new ClientTurnBudget(scheduler), 5, 100));
  for (let turn = 1; turn <= 30; turn++, await nextTurn())
    expect(clients.map(({ done }) => done)).toEqual(clients.map((_, i) => Number(i < turn)));
});

it('runs a light client at once, and keeps turns short only while it is active', async () => {
  const heavy = submit(new ClientTurnBudget(scheduler), 1_000, 0.25);
  expect(submit(new ClientTurnBudget(scheduler), 1, 0.25).done).toBe(1);
  const donePerTurn = async (): Promise<number> => {
    const before = heavy.done;
    await nextTurn();
    return heavy.done - before;
  };
  while ((await donePerTurn()) === 0);
  expect(await donePerTurn()).toBe(2);
  vi.advanceTimersByTime(100);
  await nextTurn();
  expect(await donePerTurn()).toBe(40);
});

it('serves connections without a token in every turn, from a quantum of their own', async () => {
  const flood = submit(scheduler.anonymous, 100, 50);
  expect(submit(new ClientTurnBudget(scheduler), 10, 0.5).done).toBe(2);
  await nextTurn();
  await nextTurn();
  expect(flood.done).toBe(3);
});

it('does not keep a client waiting for its debt for over a second when turns are slow', async () => {
  // The operating system suspends the process during the client's first task, and then in every turn.
  const client = submit(new ClientTurnBudget(scheduler), 3, 100);
  for (let turn = 0; turn < 4; turn++) {
    submit(scheduler.anonymous, 1, 0.1);
    vi.advanceTimersByTime(250);
    await nextTurn();
  }
  expect(client.done).toBe(2);
});

it('gives a waiting client about a tenth of the time when other work makes every turn slow', async () => {
  const client = submit(new ClientTurnBudget(scheduler), 1_000, 5);
  for (let turn = 0; turn < 50; turn++) {
    submit(scheduler.anonymous, 1, 0.1);
    vi.advanceTimersByTime(200);
    await nextTurn();
  }
  expect((client.done * 5) / performance.now()).toBeCloseTo(0.1, 1);
});
