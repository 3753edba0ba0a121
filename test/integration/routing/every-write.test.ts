/**
 * Runs the same checks on every write of the HTTP API, on each path that a write can take. A new write does not compile
 * until it has a row in `WRITES`.
 */
import { beforeAll, beforeEach, describe, expect, it, onTestFinished } from 'vitest';
import { OP_METHODS } from '../../../src/kv/api/data/op-traits.ts';
import type { ClientWrite, Op } from '../../../src/kv/api/index.ts';
import { VALUE_BYTES_DEFAULT } from '../../../src/kv/api/limits/cluster-limits.ts';
import type { TransactScope } from '../../../src/kv/client/index.ts';
import { WRITES as DEFINITIONS } from '../../../src/kv/storage/store/commands/apply-write.ts';
import { serveRequest } from '../../support/sim-api.ts';
import { ROOT_TOKEN } from '../../support/sim-auth.ts';
import type { SimCluster } from '../../support/sim-cluster.ts';
import { gateAtTestLevel } from '../../support/test-level.ts';
import { secureCluster } from '../auth/secure-cluster.ts';
import { TappedClient } from '../client/tapped-client.ts';
import { expectNoLeftovers, keyOn, useSoloCommits } from '../txn/helpers.ts';
import { TestWatch } from '../watch/test-watch.ts';

/** An append writes two keys, and has the same checks in test/integration/txn/logs.test.ts. */
type Kind = Exclude<ClientWrite['kind'], 'append'>;
type Arguments<K extends Kind> = Omit<Extract<Op, { op: K }>, 'op' | 'key'>;
/** A key's value and its remaining hours, or null if it does not exist. */
type State = { readonly value: string; readonly hours: number | null } | null;

interface Effect {
  /** Fields of the response. */
  readonly result: { readonly status: number; readonly [field: string]: unknown };
  readonly state: State;
}

interface Row<K extends Kind> {
  readonly args: Arguments<K>;
  /** Another value for each argument. Each makes it a different request. */
  readonly otherArgs: Arguments<K>;
  /** The same write within `transact()`. */
  readonly inScope: (tx: TransactScope, key: string) => void;
  /** The effect on a key in the state `OLD`. */
  readonly onExisting: Effect;
  readonly onMissing: Effect;
  /** The status for a key whose value is as large as the limit allows. */
  readonly statusAtLimit: number;
}

const OLD = { value: '5', hours: 1 };
const MISSING: Effect = { result: { status: 404, code: 'key_not_found' }, state: null };

const WRITES: { [K in Kind]: Row<K> } = {
  put: {
    args: { value: 'new', ttl: '2h' },
    otherArgs: { value: 'other', ttl: '3h', content_type: 'text/html' },
    inScope: (tx, key) => tx.put(key, 'new', { ttl: '2h' }),
    onExisting: { result: { status: 200, version: 2 }, state: { value: 'new', hours: 2 } },
    onMissing: { result: { status: 201, version: 1 }, state: { value: 'new', hours: 2 } },
    statusAtLimit: 200,
  },
  delete: {
    args: {},
    otherArgs: {},
    inScope: (tx, key) => tx.delete(key),
    onExisting: { result: { status: 200, deleted: true }, state: null },
    onMissing: MISSING,
    statusAtLimit: 200,
  },
  incr: {
    args: { by: 2, max: 7, ttl: '2h' },
    otherArgs: { by: 1, min: 0, max: 8, ttl: '3h' },
    inScope: (tx, key) => tx.incr(key, 2, { max: 7, ttl: '2h' }),
    onExisting: { result: { status: 200, value: '7', version: 2 }, state: { value: '7', hours: 1 } },
    onMissing: { result: { status: 200, value: '2', version: 1 }, state: { value: '2', hours: 2 } },
    statusAtLimit: 409,
  },
  touch: {
    args: { ttl: '2h' },
    otherArgs: { ttl: '3h' },
    inScope: (tx, key) => tx.touch(key, '2h'),
    onExisting: { result: { status: 200, version: 2 }, state: { value: '5', hours: 2 } },
    onMissing: MISSING,
    statusAtLimit: 200,
  },
};

interface Write {
  readonly op: Kind;
  readonly key: string;
  readonly value?: string;
}

interface Options {
  readonly token?: string;
  /** The revision that the key must have. */
  readonly revision?: string;
  readonly idempotencyKey?: string;
  readonly node?: string;
}

type Send = (write: Write, options?: Options) => Promise<{ status: number; revision: string; code?: string }>;

let cluster: SimCluster;
/** Both may write the other keys of a transaction. */
let tokens: Record<'read' | 'readwrite', string>;
/** The key of the current test, on shard 1. */
let key: string;
let count = 0;

beforeAll(async () => {
  const secure = await secureCluster();
  cluster = secure.cluster;
  const others = ['a', 'z'].map((prefix) => ({ prefix, access: 'readwrite' }));
  const issue = async (access: string) =>
    (await secure.issue(`may-${access}`, [...others, { prefix: 'key', access }])).token;
  tokens = { read: await issue('read'), readwrite: await issue('readwrite') };
});

beforeEach(() => {
  key = keyOn(cluster, 1, `key${count++}-`);
});

function request(method: string, url: string, body = '', options: Options = {}) {
  const { token = ROOT_TOKEN, revision, idempotencyKey, node = 'n1' } = options;
  const headers = {
    Authorization: `Bearer ${token}`,
    'If-Match': revision && `"${revision}"`,
    'Idempotency-Key': idempotencyKey,
  };
  return cluster.settle(serveRequest(cluster.node(node), { method, url, headers, body: Buffer.from(body) }));
}

/** Returns the result of the first operation, or the error of the whole request, in the form of a single response. */
function resultOf({ status, body }: { status: number; body: Buffer }) {
  const json = JSON.parse(body.toString());
  if (json.succeeded === false) return { status: 412 };
  const result = json.results?.[0] ?? json;
  return { status, ...result, ...result.error };
}

const alone: Send = async ({ op, key, value, ...args }, options) => {
  const query = new URLSearchParams({ ...args, ...(OP_METHODS[op] === 'POST' && { op }) });
  return resultOf(await request(OP_METHODS[op], `/v1/kv/${key}?${query}`, value, options));
};

const putOn = (shard: number, prefix: string) => ({ op: 'put', key: keyOn(cluster, shard, prefix), value: '' });

const inBatch: Send = async (write, { revision, idempotencyKey, ...options } = {}) => {
  const ops = [{ ...write, if_match: revision, idempotency_key: idempotencyKey }, putOn(1, 'a')];
  return resultOf(await request('POST', '/v1/batch', JSON.stringify({ ops }), options));
};

/** The transaction also writes a key of `shard`. The shard of the smaller key is its home. */
const inTxn =
  (shard: number, prefix: 'a' | 'z'): Send =>
  async (write, { revision, ...options } = {}) => {
    const txn = { compare: revision ? [{ key, revision }] : [], success: [write, putOn(shard, prefix)] };
    return resultOf(await request('POST', '/v1/txn', JSON.stringify(txn), options));
  };

const PATHS: readonly { path: string; send: Send; setUp?: () => void }[] = [
  { path: 'alone', send: alone },
  { path: 'in a batch', send: inBatch },
  { path: 'in a transaction on one shard', send: inTxn(1, 'a') },
  { path: 'on the home of a shared commit', send: inTxn(2, 'z') },
  { path: 'away from the home of a shared commit', send: inTxn(2, 'a') },
  { path: 'in a solo commit', send: inTxn(2, 'a'), setUp: useSoloCommits },
];

async function store(value = OLD.value, ttl = '1h'): Promise<string> {
  const { status, revision } = resultOf(await request('PUT', `/v1/kv/${key}?ttl=${ttl}`, value));
  expect(status).toBeLessThan(300);
  return revision;
}

async function stored(): Promise<State> {
  const { status, body, headers } = await request('GET', `/v1/kv/${key}`);
  const ms = headers['x-quorate-expires-in'];
  return status === 404 ? null : { value: body.toString(), hours: ms ? Math.round(Number(ms) / 3_600_000) : null };
}

describe.each(Object.keys(WRITES) as Kind[])('%s', (op) => {
  const { args, otherArgs, inScope, onExisting, onMissing, statusAtLimit } = WRITES[op];
  const write = (changes = {}): Write => ({ op, key, ...args, ...changes });

  describe.each(PATHS)('$path', ({ send, setUp }) => {
    beforeEach(() => setUp?.());

    async function expectEffect({ result, state }: Effect, options?: Options) {
      const response = await send(write(), options);
      expect(response).toMatchObject(result);
      expect(await stored()).toEqual(state);
      return response;
    }

    it('changes an existing key, with one event', async () => {
      await store();
      const watch = await TestWatch.open(cluster, 'n2', `prefix=${key}`);
      onTestFinished(() => watch.stream.close());
      const { revision } = await expectEffect(onExisting);
      await store('end');
      const { state } = onExisting;
      expect(await watch.read(2)).toEqual([state ? `${key}=${state.value}` : `delete ${key}`, `${key}=end`]);
      expect(watch.events.find((event) => event.key === key)).toMatchObject({ revision });
    });

    it('handles a missing key', () => expectEffect(onMissing));

    it('treats an expired key as missing', async () => {
      await store(OLD.value, '1ms');
      const { scheduler } = cluster;
      while ((await stored()) !== null) await cluster.settle(new Promise<void>((done) => scheduler.after(50, done)));
      await expectEffect(onMissing);
    });

    it('applies only if its condition holds', async () => {
      const revision = await store();
      await expectEffect({ result: { status: 412 }, state: OLD }, { revision: `${revision}0` });
      await expectEffect(onExisting, { revision });
    });

    it('applies once if it is retried on any node, and rejects other arguments', async () => {
      await store();
      const options = { idempotencyKey: key };
      const first = await expectEffect(onExisting, options);
      await store();
      for (const node of ['n1', 'n2', 'n3']) expect(await send(write(), { ...options, node })).toEqual(first);
      for (const [name, value] of Object.entries(otherArgs))
        expect(await send(write({ [name]: value }), options), name).toMatchObject({ code: 'conflict' });
      expect(await stored()).toEqual(OLD);
    });

    it('keeps the value within the size limit', { tags: send === alone ? [] : ['slow'] }, async () => {
      const largest = '1'.repeat(VALUE_BYTES_DEFAULT);
      if ('value' in args) expect(await send(write({ value: `${largest}1` }))).toMatchObject({ status: 413 });
      await store(largest);
      const { status } = await send(write());
      expect((await stored())?.value.length ?? 0).toBeLessThanOrEqual(VALUE_BYTES_DEFAULT);
      expect(status).toBe(statusAtLimit);
    });

    it('needs write access to its key', async () => {
      await store();
      await expectEffect({ result: { status: 403 }, state: OLD }, { token: tokens.read });
      await expectEffect(onExisting, { token: tokens.readwrite });
    });

    it('is refused below its feature level', async () => {
      await store();
      // A follower that applied an earlier write after the change of level would skip it.
      await expectNoLeftovers(cluster);
      await cluster.untilApplied();
      onTestFinished(gateAtTestLevel(DEFINITIONS[op]));
      expect(await send(write())).toMatchObject({ code: 'upgrade_required' });
      expect(await stored()).toEqual(OLD);
    });
  });

  it.each(['existing', 'missing'])('has the same effect within transact() if the key is %s', async (before) => {
    const { state } = before === 'existing' ? onExisting : onMissing;
    const { client } = new TappedClient(cluster);
    onTestFinished(() => client.close());
    const seenAfter = (prepare: (tx: TransactScope) => void) =>
      cluster.settle(
        client.transact(async (tx) => {
          prepare(tx);
          inScope(tx, key);
          return (await tx.get(key))?.value.toString();
        }),
      );
    if (before === 'existing') await store();
    expect([await seenAfter(() => {}), await stored()]).toEqual([state?.value, state]);
    // The client merges two writes of a key into one, and so computes the effect itself.
    const reset = (tx: TransactScope) =>
      before === 'existing' ? tx.put(key, OLD.value, { ttl: '1h' }) : tx.delete(key);
    expect([await seenAfter(reset), await stored()]).toEqual([state?.value, state]);
  });
});
