/**
 * Writes and reads registers with single HTTP requests, each through a random node. The aimed faults use the same keys to
 * look for stale reads.
 */
import type { Answer } from '../checker/history.js';
import type { SimRandom } from '../support/random.js';
import { jsonOf } from '../support/raw-http.js';
import { sleep } from '../support/sleep.js';
import { registerAnomalies } from './check.js';
import { AIMED, BACKOFF_MS, type PlainRequest, pathOf, sendPlain } from './plain-http.js';
import { Recorder } from './recorder.js';
import type { NamedClient, Workload, WorkloadContext, WorkloadRun } from './workload.js';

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

  async function write(client: string, endpoint: string, key: string): Promise<string | null> {
    let shard: string | null = null;
    const value = `${client}:${sequence++}`;
    const recorder = new Recorder(client, context);
    await recorder.recorded({ kind: 'put', key, value }, () =>
      recorder.attempt(async () => {
        const response = await sendPlain(context, client, endpoint, {
          method: 'PUT',
          path: pathOf('kv', key),
          body: value,
        });
        const stored = jsonOf<Item & { shard: string }>(response);
        shard = stored.shard;
        return { kind: 'stored', revision: Number(stored.revision), version: stored.version };
      }),
    );
    return shard;
  }

  async function read(client: string, endpoint: string, key: string, how = READS[0]!): Promise<boolean> {
    const recorder = new Recorder(client, context);
    const send: Send = (request) => sendPlain(context, client, endpoint, request);
    const { kind } = await recorder.recorded({ kind: 'get', key }, () => recorder.attempt(() => how(send, key)));
    return kind === 'answer';
  }

  async function step({ name: client }: NamedClient, random: SimRandom): Promise<void> {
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
      write: (endpoint, key) => write(AIMED, endpoint, key),
      read: (endpoint, key) => Promise.all(READS.map((how) => read(AIMED, endpoint, key, how))),
    },
  };
}

export const PLAIN: Workload = {
  name: 'plain',
  description: 'single HTTP requests without retries; no GET, list or transaction may read a stale value',
  clients: 2,
  start,
  check: registerAnomalies,
};
