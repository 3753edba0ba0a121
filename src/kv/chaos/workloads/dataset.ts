/**
 * Loads keys into all slots, so that moves and snapshots have data to carry. During the run it overwrites, deletes and
 * reads some of them. At the end, every key must have its last value and its expiry, and no deleted key may be back.
 */

import type { QuorateClient } from '../../client/index.ts';
import { jsonOf } from '../support/raw-http.ts';
import { type Call, type CheckEnvironment, type Checker, call, checkErrorCode, required } from './calls.ts';
import { AIMED, sendPlain } from './plain-http.ts';
import type { Workload, WorkloadContext, WorkloadRun } from './workload.ts';

const INITIAL = 'initial '.repeat(12);
/** The first keys are in the moving slot. Only the aimed faults change them, in turn, while that slot moves. */
const MAX_MOVING_KEYS = 200;
const LOAD_BATCH_KEYS = 500;
const LOAD_TIMEOUT_MS = 30_000;
/** A tenth of the keys have a TTL, which outlasts any run. */
const TTL = '30d';
const hasTtl = (index: number): boolean => index % 10 === 0;
const optionsOf = (index: number) => (hasTtl(index) ? { ttl: TTL } : {}) as { ttl?: typeof TTL };

/** A key's value, or null if it is missing. */
type Value = string | null;
type Input =
  | { readonly kind: 'load' | 'scan' | 'stale scan' }
  | { readonly kind: 'read'; readonly index: number }
  | { readonly kind: 'write'; readonly index: number; readonly value: Value };
/** The result of a scan: the keys, by index, that differ from how they were loaded. */
type Differences = Readonly<Record<string, Value>>;

/** A wrong expiry makes the value differ from every value that was written. */
function contentOf(index: number, found: { value: Buffer | null; expiresInMs: number | null } | null): Value {
  if (found === null) return null;
  const expires = found.expiresInMs !== null;
  return expires === hasTtl(index)
    ? String(found.value)
    : `${expires ? 'with a TTL' : 'without its TTL'}: ${found.value}`;
}

function start(context: WorkloadContext): WorkloadRun {
  const { prefix, keys, movingTag } = context;
  const movingKeys = Math.min(MAX_MOVING_KEYS, Math.floor(keys / 2));
  const keyOf = (index: number): string => `${prefix}${index}${index < movingKeys ? movingTag : ''}`;
  /** The workload's only client, which the aimed faults use too. Set by `prepare`. */
  let client: QuorateClient;
  const changed: number[] = [];
  let [sequence, movingTurn] = [0, 0];

  async function load(): Promise<void> {
    for (let first = 0; first < keys; first += LOAD_BATCH_KEYS) {
      if (context.signal.aborted) throw new Error('the run ended before all keys were loaded');
      const indexes = Array.from({ length: Math.min(LOAD_BATCH_KEYS, keys - first) }, (_, i) => first + i);
      const puts = indexes.map((i) => ({ op: 'put', key: keyOf(i), value: INITIAL, ...optionsOf(i) }) as const);
      for (const result of await client.batch(puts, { timeoutMs: LOAD_TIMEOUT_MS }))
        if (result.status === 'rejected') throw result.reason;
    }
  }

  async function scan(): Promise<Differences> {
    const differences: Record<string, Value> = {};
    const seen = new Set<number>();
    for await (const item of client.list({ prefix, pageSize: 1_000 })) {
      const index = Number.parseInt(String(item.key).slice(prefix.length), 10);
      const value = seen.has(index) ? 'listed twice' : contentOf(index, item);
      seen.add(index);
      if (value !== INITIAL) differences[index] = value;
    }
    for (let index = 0; index < keys; index++) if (!seen.has(index)) differences[index] = null;
    return differences;
  }

  const read = (index: number) =>
    call(context, `get ${keyOf(index)}`, async () => contentOf(index, await client.get(keyOf(index))), {
      kind: 'read',
      index,
    });

  function change(index: number, isDeletion: boolean) {
    const [key, value] = [keyOf(index), isDeletion ? null : `v${sequence++}`];
    const write = async () =>
      void (await (value === null ? client.delete(key) : client.put(key, value, optionsOf(index))));
    return call(context, value === null ? `delete ${key}` : `put ${key} "${value}"`, write, {
      kind: 'write',
      index,
      value,
    });
  }

  async function changeMovingKey(): Promise<void> {
    if (movingKeys === 0) return;
    const index = movingTurn++ % movingKeys;
    // The change would hide the loss of the key's previous one.
    if (movingTurn > movingKeys) await read(index);
    await change(index, context.random.chance(0.5));
  }

  /** The result has the items that no client has written. */
  function scanReplicas(endpoint: string): Promise<unknown> {
    const query = { prefix, consistency: 'stale', limit: '1000', timeout: '1s' };
    const run = async (): Promise<string[]> => {
      const response = await sendPlain(context, AIMED, endpoint, { method: 'GET', path: '/v1/kv', query });
      return jsonOf<{ items: { key?: string; value?: string }[] }>(response)
        .items.filter(({ key = '', value = '' }) => {
          const isKnownKey = key === keyOf(Number.parseInt(key.slice(prefix.length), 10));
          return !isKnownKey || !(value === INITIAL || /^v\d+$/.test(value));
        })
        .map((item) => JSON.stringify(item));
    };
    return call(context, 'list keys with consistency=stale, and show the garbled ones', run, { kind: 'stale scan' });
  }

  return {
    aimed: { changeMovingKey, scanReplicas },
    async prepare(clients) {
      client = clients[0]!;
      required(await call(context, `load ${keys} keys`, load, { kind: 'load' }));
    },
    async step(_, random) {
      // Half of the requests return to a key that has changed, where a lost write shows.
      const index = changed.length > 0 && random.chance(0.5) ? random.pick(changed) : random.int(movingKeys, keys - 1);
      if (random.chance(0.4)) return void (await read(index));
      changed.push(index);
      await change(index, random.chance(0.4));
    },
    finish: async () => void required(await call(context, 'list all keys', scan, { kind: 'scan' })),
  };
}

function checker(env: CheckEnvironment): Checker {
  type Write = Call<unknown, Extract<Input, { kind: 'write' }>>;
  /** By key, the last acknowledged write, and the writes without a response, which may take effect at any time. */
  const writes = new Map<number, { last?: Write; unknown: Write[] }>();
  let load: Call | undefined;

  function check(index: number, value: Value, read: Call): void {
    const { last, unknown = [] } = writes.get(index) ?? {};
    const expected = last === undefined ? INITIAL : last.input!.value;
    if (value === expected || unknown.some(({ input }) => input!.value === value)) return;
    const show = (each: Value): string => (each === null ? 'missing' : each === INITIAL ? 'as loaded' : `"${each}"`);
    const evidence = [last ?? load ?? read, { ...read, result: `${env.prefix}${index} is ${show(value)}` }];
    env.fail(`${env.prefix}${index} must be ${show(expected)}, but is ${show(value)}`, evidence);
  }

  return {
    observe(logged) {
      checkErrorCode(env, logged);
      const { outcome, result } = logged;
      const input = logged.input as Input;
      if (input.kind === 'load') load = logged;
      if (input.kind === 'write' && outcome !== 'rejected') {
        const known = writes.getOrInsert(input.index, { unknown: [] });
        if (outcome === 'unknown') known.unknown.push(logged as Write);
        else known.last = logged as Write;
      }
      if (outcome !== 'committed') return;
      if (input.kind === 'read') check(input.index, result as Value, logged);
      if (input.kind === 'stale scan' && (result as string[]).length > 0)
        env.fail('a list has a key or a value that was never written', [logged]);
      if (input.kind !== 'scan') return;
      const differences = result as Differences;
      for (const index of new Set([...writes.keys(), ...Object.keys(differences).map(Number)]))
        check(index, differences[index] === undefined ? INITIAL : differences[index], logged);
    },
    finish: () => undefined,
  };
}

export const DATASET: Workload = {
  name: 'dataset',
  description: 'keys in all slots; none may be lost, lose its TTL, or return after its deletion',
  // The requests for a key never overlap, so each must see the previous ones.
  clients: 1,
  start,
  checker,
};
