/** A client that is given many large writes at once uploads only some of them at a time. */
import { setImmediate } from 'node:timers/promises';
import { expect, test } from 'vitest';
import { type HttpResponse, OutcomeUnknown, QuorateClient } from '../../../src/kv/client/index.ts';
import { json, problem, stored } from './fake-cluster.ts';

const LARGE = Buffer.alloc(1024 * 1024);

/** A client whose requests wait until the test responds, and whose time passes only in `advance`. */
function scene() {
  let nowMs = 0;
  const timers = new Set<{ dueMs: number; run(): void }>();
  const sent: { key: string; respond(response: HttpResponse): void }[] = [];
  const client = new QuorateClient({
    endpoints: ['http://a:1'],
    direct: false,
    coalesce: false,
    followRestore: false,
    clock: {
      monotonicMs: () => nowMs,
      wallMs: () => nowMs,
      after(delayMs, run) {
        const timer = { dueMs: nowMs + delayMs, run };
        timers.add(timer);
        return { cancel: () => void timers.delete(timer) };
      },
    },
    send: async ({ url }) => {
      const key = /\/v1\/kv\/([^?]+)/.exec(url)?.[1];
      return key === undefined ? json(200, {}) : new Promise((respond) => sent.push({ key, respond }));
    },
  });
  const advance = async (ms: number) => {
    nowMs += ms;
    for (const timer of [...timers]) if (timer.dueMs <= nowMs && timers.delete(timer)) timer.run();
    await setImmediate();
  };
  const burst = async (count: number) => {
    for (let i = 0; i < count; i++) client.put(`k${i}`, LARGE).catch(() => {});
    await advance(0);
  };
  return { client, sent, timers, advance, burst, keys: () => sent.map(({ key }) => key) };
}

test('sends the next upload, in order, when an earlier one ends', async () => {
  const { sent, advance, burst, keys, timers } = scene();
  await burst(10);
  expect(keys()).toEqual(['k0', 'k1', 'k2', 'k3', 'k4', 'k5', 'k6', 'k7']);
  sent[3]!.respond(stored());
  await advance(0);
  expect(keys().slice(8)).toEqual(['k8']);
  sent[0]!.respond(stored());
  await advance(0);
  expect(keys().slice(8)).toEqual(['k8', 'k9']);
  expect(timers.size).toBe(0);
});

test('does not delay small writes and retries', async () => {
  const { client, sent, advance, burst, keys } = scene();
  await burst(20);
  void client.put('small', 'value');
  sent[0]!.respond(problem(503, 'no_leader'));
  await advance(0);
  await advance(100);
  expect(keys().slice(8).sort()).toEqual(['k0', 'k8', 'small']);
});

test('is not held up by uploads that get no response', async () => {
  const { advance, burst, sent } = scene();
  await burst(20);
  await advance(1_000);
  expect(sent).toHaveLength(16);
  // Those that the window has forgotten make no further room.
  sent[0]!.respond(stored());
  await advance(0);
  expect(sent).toHaveLength(16);
});

test('fails an upload that cannot start in time, with a known outcome', async () => {
  const { client, advance, burst, keys } = scene();
  await burst(8);
  const late = client.put('late', LARGE, { timeoutMs: 600 }).catch((error) => error);
  await advance(0);
  await advance(300);
  expect(await late).toMatchObject({ code: 'overloaded' });
  expect(await late).not.toBeInstanceOf(OutcomeUnknown);
  await advance(1_000);
  expect(keys()).not.toContain('late');
});

test('never sends a waiting upload that was aborted, or whose client was closed', async () => {
  const { client, sent, advance, burst, timers } = scene();
  await burst(8);
  const stop = new AbortController();
  const aborted = client.put('aborted', LARGE, { signal: stop.signal }).catch((error) => error);
  const closed = client.put('closed', LARGE).catch((error) => error);
  await advance(0);
  stop.abort('enough');
  expect(await aborted).toBe('enough');
  client.close();
  expect(await closed).toMatchObject({ name: 'AbortError' });
  expect(sent).toHaveLength(8);
  expect(timers.size).toBe(0);
});
