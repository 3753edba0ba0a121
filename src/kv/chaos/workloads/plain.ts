/**
 * Writes and reads registers with single HTTP requests, each through a random node. The aimed faults use the same keys to
 * look for stale reads.
 */

import type { SeededRandom } from '../../../seeded-random.ts';
import type { Answer } from '../checker/history.ts';
import { jsonOf } from '../support/raw-http.ts';
import { sleep } from '../support/sleep.ts';
import { type Call, logEvent } from './calls.ts';
import { registerAnomalies } from './check.ts';
import { AIMED, BACKOFF_MS, type PlainRequest, pathOf, SERVER_TIMEOUT_MS, sendPlain } from './plain-http.ts';
import { Recorder } from './recorder.ts';
import type { Anomaly, History, NamedClient, Workload, WorkloadContext, WorkloadRun } from './workload.ts';

/** Enough for every shard of a local cluster to have some. */
const KEYS = 48;

interface Item {
  readonly status?: number;
  readonly value: string;
  readonly revision: string;
  readonly version: number;
}

const answerOf = (item: Item | undefined): Answer =>
  item === undefined || item.status === 404
    ? { kind: 'missing' }
    : { kind: 'found', value: item.value, revision: Number(item.revision), version: item.version };

/** A write whose outcome the node has reported as unknown. */
interface Timeout {
  readonly kind: 'event';
  readonly value: string;
  readonly timeoutMs: number;
}

type Send = (request: PlainRequest) => ReturnType<typeof sendPlain>;

/** A GET, a list and a read-only transaction take different paths through a node. */
const READS: readonly ((send: Send, key: string) => Promise<Answer>)[] = [
  async (send, key) => {
    const { status, headers, body } = await send({
      method: 'GET',
      path: pathOf('kv', key),
      expected: ['key_not_found'],
    });
    const revision = /\d+/.exec(headers.etag ?? '')?.[0] ?? '';
    return answerOf({ status, value: String(body), revision, version: Number(headers['x-quorate-version']) });
  },
  async (send, key) => {
    const response = await send({ method: 'GET', path: '/v1/kv', query: { prefix: key } });
    return answerOf(jsonOf<{ items: Item[] }>(response).items[0]);
  },
  async (send, key) => {
    const response = await send({ method: 'POST', path: '/v1/txn', body: { success: [{ op: 'get', key }] } });
    return answerOf(jsonOf<{ results: Item[] }>(response).results[0]);
  },
];

function start(context: WorkloadContext): WorkloadRun<NamedClient> {
  const { prefix, movingTag, currentEndpoints, signal } = context;
  // No key is a prefix of another, so a list can select one.
  const keys = Array.from({ length: KEYS }, (_, i) => `${prefix}${i === 0 ? movingTag : String(i).padStart(2, '0')}`);
  let sequence = 0;

  async function write(
    client: string,
    endpoint: string,
    key: string,
    timeoutMs = SERVER_TIMEOUT_MS,
  ): Promise<string | null> {
    let shard: string | null = null;
    const value = `${client}:${sequence++}`;
    const recorder = new Recorder(client, context);
    const attempt = await recorder.recorded({ kind: 'put', key, value }, () =>
      recorder.attempt(async () => {
        const response = await sendPlain(context, client, endpoint, {
          method: 'PUT',
          path: pathOf('kv', key),
          query: { timeout: `${timeoutMs}ms` },
          body: value,
        });
        const stored = jsonOf<Item & { shard: string }>(response);
        shard = stored.shard;
        return { kind: 'stored', revision: Number(stored.revision), version: stored.version };
      }),
    );
    // The node has read the request before its response, so the timeout ends at most that long from now.
    if (attempt.kind === 'unknown' && attempt.reason.includes('status 504'))
      logEvent<Timeout>(
        context,
        `put ${key} "${value}" got 504, with a timeout of ${timeoutMs} ms`,
        { client },
        { kind: 'event', value, timeoutMs },
      );
    return shard;
  }

  async function read(client: string, endpoint: string, key: string, how = READS[0]!): Promise<boolean> {
    const recorder = new Recorder(client, context);
    const send: Send = (request) => sendPlain(context, client, endpoint, request);
    const { kind } = await recorder.recorded({ kind: 'get', key }, () => recorder.attempt(() => how(send, key)));
    return kind === 'answer';
  }

  async function step({ name: client }: NamedClient, random: SeededRandom): Promise<void> {
    const key = random.chance(0.3) ? keys[0]! : random.pick(keys);
    const shard = await write(client, random.pick(currentEndpoints()), key);
    const isRead = await read(client, random.pick(currentEndpoints()), key, random.pick(READS));
    if (shard === null && !isRead) await sleep(BACKOFF_MS, signal);
  }

  return {
    step,
    async finish({ name }) {
      for (const key of keys) {
        const reads = await Promise.all(currentEndpoints().map((endpoint) => read(name, endpoint, key)));
        if (!reads.includes(true)) throw new Error(`the final read of ${key} failed`);
      }
    },
    aimed: {
      keys,
      write: (endpoint, key, timeoutMs) => write(AIMED, endpoint, key, timeoutMs),
      read: (endpoint, key) => Promise.all(READS.map((how) => read(AIMED, endpoint, key, how))),
    },
  };
}

/**
 * Finds a write that has overwritten one that was sent after its timeout. The linearizability check cannot, because it lets
 * a write without a result take effect at any later time.
 */
function lateWrites({ operations, calls }: History): Anomaly[] {
  const timeouts = new Map(calls.flatMap((call) => (call.input ? [[(call.input as Timeout).value, call]] : [])));
  for (const read of operations) {
    const { outcome } = read;
    if (outcome.kind !== 'found' || !timeouts.has(outcome.value)) continue;
    const timeout = timeouts.get(outcome.value) as Call<unknown, Timeout>;
    timeouts.delete(outcome.value);
    const overwritten = operations.find(
      (write) =>
        write.key === read.key &&
        write.call > timeout.returnMs + timeout.input!.timeoutMs &&
        write.outcome.kind === 'stored' &&
        write.outcome.revision! < outcome.revision!,
    );
    if (overwritten === undefined) continue;
    const message = `a write of ${read.key} took effect after its timeout, and overwrote a later write`;
    return [{ message, evidence: [timeout, overwritten, read] }];
  }
  return [];
}

export const PLAIN: Workload = {
  name: 'plain',
  description:
    'single HTTP requests without retries; no GET, list or transaction may read a stale value, and no write may apply late',
  clients: 2,
  start,
  check: (history) => [...lateWrites(history), ...registerAnomalies(history)],
};
