/** Mixes transactions with reads, lists and writes of the same keys, and checks for strict serializability. */

import type { SeededRandom } from '../../../seeded-random.ts';
import type { GetResult, ListedKey, QuorateClient } from '../../client/index.ts';
import { type Access, checkSerializable, type Transaction } from '../checker/serializability.ts';
import {
  type Call,
  type CheckEnvironment,
  type Checker,
  call,
  checkErrorCode,
  type Environment,
  evidenceOf,
  keysOf,
  required,
  retryOptions,
  SNAPSHOT_ERRORS,
} from './calls.ts';
import type { Workload, WorkloadRun } from './workload.ts';

interface Input {
  /** Each key of `separate reads` counts as an operation of its own. The other kinds are atomic. */
  readonly kind: 'transaction' | 'snapshot' | 'final read' | 'separate reads';
  /** The unique value that the call writes to the `written` keys. */
  readonly value?: string;
  readonly written?: readonly string[];
  /** The value that the first key read must have for the writes to apply. Null requires a missing key. */
  readonly expected?: string | null | undefined;
  /** The keys in the range of a list, in its order. */
  readonly range?: readonly string[];
  /** For a session read, the `value` of the transaction whose session it has joined. */
  readonly after?: string | undefined;
}

interface Result extends Pick<Transaction, 'reads' | 'writes'> {
  readonly succeeded?: boolean;
  /** The keys of a page, in the order returned. */
  readonly listed?: readonly string[];
}

export function multiKey(env: Environment): WorkloadRun {
  const keys = keysOf(env, 6);
  /** The value last read from each key, so that conditions sometimes hold. */
  const lastRead = new Map<string, string | null>();
  const clients = new Set<QuorateClient>();
  let count = 0;

  function readOf(key: string, found: GetResult | ListedKey | null): Access {
    const value = found?.value?.toString() ?? null;
    lastRead.set(key, value);
    return { key, value, version: found?.version ?? 0 };
  }

  const describe = (verb: string, some: readonly string[]): string =>
    `${verb} ${some.length === 1 ? 'key' : 'keys'} ${some.map((key) => keys.indexOf(key)).join(', ') || '(none)'}`;

  /** Logs an atomic operation. It gets a unique value, which also identifies it in a report. */
  function record(description: string, input: Partial<Input>, run: (value: string) => Promise<Result>) {
    const value = `t${++count}`;
    return call<Result, Input>(env, `${value} (${description})`, () => run(value), {
      kind: 'transaction',
      value,
      ...input,
    });
  }

  const get = (client: QuorateClient, key: string) =>
    record(describe('get', [key]), {}, async () => ({ reads: [readOf(key, await client.get(key))], writes: [] }));

  const put = (client: QuorateClient, key: string) =>
    record(describe('put', [key]), { written: [key] }, async (value) => {
      const { version } = await client.put(key, value);
      return { reads: [], writes: [{ key, value, version }] };
    });

  /**
   * Reads keys one by one or in pages that are not atomic.
   * @param after makes it a session read; see `Input`
   */
  async function readEach(client: QuorateClient, random: SeededRandom, some: readonly string[], after?: string) {
    const consistency = after === undefined ? 'linearizable' : 'session';
    const lists = random.chance(0.5);
    const name = `r${++count} (${consistency} ${lists ? 'list in pages' : describe('get', some)})`;
    const read = async (): Promise<Access[]> => {
      if (!lists) return Promise.all(some.map(async (key) => readOf(key, await client.get(key, { consistency }))));
      const found = new Map<string, ListedKey>();
      const order = { pageSize: random.pick([3, 100]), reverse: random.chance(0.5) };
      for await (const item of client.list({ prefix: env.prefix, ...order, atomic: false, consistency }))
        found.set(item.key.toString(), item);
      return keys.map((key) => readOf(key, found.get(key) ?? null));
    };
    const run = async () => ({ reads: await read(), writes: [] });
    await call<Result, Input>(env, name, run, { kind: 'separate reads', after });
  }

  /** Reads an atomic page of a random range. It is one transaction, which also reads the keys that it finds missing. */
  function listPage(client: QuorateClient, random: SeededRandom) {
    const first = random.chance(0.5) ? 0 : random.int(0, keys.length - 1);
    const end = random.chance(0.5) ? keys.length : random.int(first + 1, keys.length);
    const options = {
      start: keys[first],
      end: keys[end],
      pageSize: random.pick([2, 100, 100]),
      reverse: random.chance(0.5),
    };
    const range = options.reverse ? keys.slice(first, end).reverse() : keys.slice(first, end);
    return record(describe('list', range), { range }, async () => {
      const { items, cursor } = await client.listPage({ prefix: env.prefix, ...options });
      const found = new Map(items.map((item) => [item.key.toString(), item]));
      const covered = cursor === null ? range : range.slice(0, range.findLastIndex((key) => found.has(key)) + 1);
      return {
        reads: covered.map((key) => readOf(key, found.get(key) ?? null)),
        writes: [],
        listed: [...found.keys()],
      };
    });
  }

  /** Reads some keys of a snapshot in pages, and then one of the others. Together they are one transaction. */
  function readSnapshot(client: QuorateClient, random: SeededRandom) {
    const [single, ...listed] = keys as [string, ...string[]];
    return record(describe('snapshot of', keys), { kind: 'snapshot' }, () =>
      client.view({ prefix: env.prefix }, async (view) => {
        const items = await Array.fromAsync(view.list({ start: listed[0], pageSize: random.pick([2, 3]) }));
        const found = new Map(items.map((item) => [item.key.toString(), item]));
        const reads = listed.map((key) => readOf(key, found.get(key) ?? null));
        return { reads: [...reads, readOf(single, await view.get(single))], writes: [] };
      }),
    );
  }

  /** Passes the session on to other clients, which may use nodes whose replicas have not heard of the transaction. */
  async function readInSession(writer: QuorateClient, random: SeededRandom, value: string, seen: readonly Access[]) {
    const some = [...new Set(seen.map(({ key }) => key))];
    const readers = random.shuffle([...clients]).slice(0, 3);
    for (const reader of readers) reader.joinSession(writer.sessionToken);
    await Promise.all(readers.map((reader) => readEach(reader, random, some, value)));
  }

  async function transact(client: QuorateClient, random: SeededRandom): Promise<void> {
    const read = random.shuffle(keys).slice(0, random.int(1, 3));
    const written = random.shuffle(keys).slice(0, random.int(0, 3));
    const expected = random.chance(0.4) ? lastRead.get(read[0]!) : undefined;
    const description = `${describe('get', read)}; ${describe(expected === undefined ? 'put' : 'conditionally put', written)}`;
    const { input, result } = await record(description, { written, expected }, async (value) => {
      const txn = client.txn();
      if (expected === null) txn.ifAbsent(read[0]!);
      else if (expected !== undefined) txn.ifValue(read[0]!, expected);
      for (const key of read) txn.get(key).else((otherwise) => otherwise.get(key));
      for (const key of written) txn.put(key, value);
      const { succeeded, results } = await txn.commit(retryOptions(random));
      const reads = read.map((key, i) => readOf(key, results[i] as GetResult | null));
      const stored = results.slice(read.length) as { version: number }[];
      return { reads, writes: stored.map(({ version }, i) => ({ key: written[i]!, value, version })), succeeded };
    });
    // The client is answered before the participants have written, so this read races with them.
    if (result && random.chance(0.5))
      await readInSession(client, random, input!.value!, [...result.reads, ...result.writes]);
    else if (random.chance(0.5)) await (random.chance(0.3) ? readSnapshot : listPage)(client, random);
    else if (written.length > 0) await readEach(client, random, written);
  }

  return {
    async step(client, random) {
      clients.add(client);
      if (random.chance(0.6)) await transact(client, random);
      else if (random.chance(0.4)) for (let i = 0; i < 2; i++) await listPage(client, random);
      else await random.pick([get, put])(client, random.pick(keys));
    },
    async finish(client) {
      const finalRead = await record('final read of all keys', { kind: 'final read' }, async () => {
        const found = await client.snapshot(keys);
        return { reads: keys.map((key, i) => readOf(key, found[i]!)), writes: [] };
      });
      required(finalRead);
    },
  };
}

export function multiKeyChecker(env: CheckEnvironment): Checker {
  const history: (Transaction & { readonly call: Call })[] = [];
  const byValue = new Map<string, Call<Result, Input>>();
  let hasAnomaly = false;

  function checkResult(call: Call, { value, expected, range, after }: Input, { reads, succeeded, listed }: Result) {
    if (range && listed && listed.join() !== range.filter((key) => listed.includes(key)).join())
      env.fail(`a list of ${range} returned ${listed}`, [call]);
    if (succeeded !== undefined && succeeded !== (expected === undefined || expected === reads[0]!.value))
      env.fail(
        `${value} compared ${reads[0]!.key} with ${expected} and read ${reads[0]!.value}, but got ${succeeded}`,
        [call],
      );
    if (after === undefined) return;
    const earlier = byValue.get(after)!;
    const seen = [...earlier.result!.reads, ...earlier.result!.writes];
    for (const read of reads) {
      const newer = seen.find(({ key, version }) => key === read.key && version! > read.version!);
      if (newer === undefined) continue;
      const violation = `a session read after ${after} saw ${read.key} at version ${read.version}, not ${newer.version}`;
      env.fail(violation, [earlier, call]);
    }
  }

  function checkHistory(): void {
    const anomaly = hasAnomaly ? null : checkSerializable(history);
    if (anomaly === null) return;
    hasAnomaly = true;
    env.fail(`not strictly serializable: ${anomaly.message}`, evidenceOf(anomaly.transactions.map(({ call }) => call)));
  }

  return {
    observe(call: Call<Result, Input>) {
      const { name, callMs, returnMs, outcome, input, result } = call;
      checkErrorCode(env, call, input?.kind === 'snapshot' ? SNAPSHOT_ERRORS : []);
      if (input === undefined) return;
      if (result !== undefined) checkResult(call, input, result);
      const { kind, value, written = [], after } = input;
      const { reads, writes } = result ?? { reads: [], writes: written.map((key) => ({ key, value: value! })) };
      // A session read may be ordered before its call, but must still return a committed value.
      const common = { call, name, callMs: after === undefined ? callMs : 0, returnMs, outcome };
      if (kind === 'separate reads') for (const read of reads) history.push({ ...common, reads: [read], writes: [] });
      else history.push({ ...common, reads, writes });
      if (value !== undefined) byValue.set(value, call);
      // After a failed final read, `finish` is not called, but the history may still have an anomaly.
      if (kind === 'final read' && result === undefined) checkHistory();
    },
    finish: checkHistory,
  };
}

export const TXN: Workload = {
  name: 'txn',
  description: 'multi-key transactions; the history must be strictly serializable',
  needsFinish: true,
  start: multiKey,
  checker: multiKeyChecker,
};
