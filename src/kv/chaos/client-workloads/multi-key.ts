/** Mixes transactions with reads, lists and writes of the same keys, and checks for strict serializability. */
import type { GetResult, ListedKey, QuorateClient } from '../../client/index.js';
import { type Access, checkSerializable, type Transaction } from '../checker/serializability.js';
import type { SimRandom } from '../support/random.js';
import { type ClientWorkload, call, type Environment, keysOf, retryOptions } from './workload.js';

type Consistency = 'linearizable' | 'session';
type Accesses = Pick<Transaction, 'reads' | 'writes'>;

export function multiKey(env: Environment): ClientWorkload {
  const keys = keysOf(env, 6);
  const history: Transaction[] = [];
  /** The value last read from each key, so that conditions sometimes hold. */
  const lastRead = new Map<string, string | null>();
  const clients = new Set<QuorateClient>();
  let count = 0;

  function readOf(key: string, found: GetResult | ListedKey | null): Access {
    const value = found?.value?.toString() ?? null;
    lastRead.set(key, value);
    return { key, value, version: found?.version ?? 0 };
  }

  /** Records an operation that writes its own name, which is unique, to the `written` keys. */
  async function record(written: readonly string[], run: (value: string) => Promise<Accesses>) {
    const value = `t${++count}`;
    const { result, ...finished } = await call(env, value, () => run(value));
    history.push({ ...finished, ...(result ?? { reads: [], writes: written.map((key) => ({ key, value })) }) });
    return { result, ...finished };
  }

  const get = (client: QuorateClient, key: string) =>
    record([], async () => ({ reads: [readOf(key, await client.get(key))], writes: [] }));

  const put = (client: QuorateClient, key: string) =>
    record([key], async (value) => {
      const { version } = await client.put(key, value);
      return { reads: [], writes: [{ key, value, version }] };
    });

  /**
   * Reads keys one by one or in pages that are not atomic, so each key counts as a separate operation. A session read
   * may be ordered before its call, but must still return a committed value.
   */
  async function readEach(client: QuorateClient, random: SimRandom, some: readonly string[], consistency: Consistency) {
    const lists = random.chance(0.5);
    const name = `${consistency} ${lists ? 'list' : 'get'} ${++count}`;
    const { result = [], ...finished } = await call(env, name, async () => {
      if (!lists) return Promise.all(some.map(async (key) => readOf(key, await client.get(key, { consistency }))));
      const found = new Map<string, ListedKey>();
      const order = { pageSize: random.pick([3, 100]), reverse: random.chance(0.5) };
      for await (const item of client.list({ prefix: env.prefix, ...order, atomic: false, consistency }))
        found.set(item.key.toString(), item);
      return keys.map((key) => readOf(key, found.get(key) ?? null));
    });
    const callMs = consistency === 'session' ? 0 : finished.callMs;
    for (const read of result) history.push({ ...finished, callMs, reads: [read], writes: [] });
    return result;
  }

  /** Reads an atomic page of a random range. It is one transaction, which also reads the keys that it finds missing. */
  function listPage(client: QuorateClient, random: SimRandom) {
    const first = random.chance(0.5) ? 0 : random.int(0, keys.length - 1);
    const end = random.chance(0.5) ? keys.length : random.int(first + 1, keys.length);
    const options = {
      start: keys[first],
      end: keys[end],
      pageSize: random.pick([2, 100, 100]),
      reverse: random.chance(0.5),
    };
    const range = options.reverse ? keys.slice(first, end).reverse() : keys.slice(first, end);
    return record([], async () => {
      const { items, cursor } = await client.listPage({ prefix: env.prefix, ...options });
      const found = new Map(items.map((item) => [item.key.toString(), item]));
      const listed = [...found.keys()].join();
      if (listed !== range.filter((key) => found.has(key)).join()) env.fail(`a list of ${range} returned ${listed}`);
      const covered = cursor === null ? range : range.slice(0, range.findLastIndex((key) => found.has(key)) + 1);
      return { reads: covered.map((key) => readOf(key, found.get(key) ?? null)), writes: [] };
    });
  }

  /** Passes the session on to other clients, which may use nodes whose replicas have not heard of the transaction. */
  async function readInSession(writer: QuorateClient, random: SimRandom, name: string, seen: readonly Access[]) {
    const some = [...new Set(seen.map(({ key }) => key))];
    const readers = random.shuffle([...clients]).slice(0, 3);
    for (const reader of readers) reader.joinSession(writer.sessionToken);
    const reads = await Promise.all(readers.map((reader) => readEach(reader, random, some, 'session')));
    for (const read of reads.flat()) {
      const newer = seen.find(({ key, version }) => key === read.key && version! > read.version!);
      if (newer)
        env.fail(`a session read after ${name} saw ${read.key} at version ${read.version}, not ${newer.version}`);
    }
  }

  async function transact(client: QuorateClient, random: SimRandom): Promise<void> {
    const read = random.shuffle(keys).slice(0, random.int(1, 3));
    const written = random.shuffle(keys).slice(0, random.int(0, 3));
    const expected = random.chance(0.4) ? lastRead.get(read[0]!) : undefined;
    const { name, result } = await record(written, async (value) => {
      const txn = client.txn();
      if (expected === null) txn.ifAbsent(read[0]!);
      else if (expected !== undefined) txn.ifValue(read[0]!, expected);
      for (const key of read) txn.get(key).else((otherwise) => otherwise.get(key));
      for (const key of written) txn.put(key, value);
      const { succeeded, results } = await txn.commit(retryOptions(random));
      const reads = read.map((key, i) => readOf(key, results[i] as GetResult | null));
      if (succeeded !== (expected === undefined || expected === reads[0]!.value)) {
        env.fail(`${value} compared ${read[0]} with ${expected} and read ${reads[0]!.value}, but got ${succeeded}`);
      }
      const stored = results.slice(read.length) as { version: number }[];
      return { reads, writes: stored.map(({ version }, i) => ({ key: written[i]!, value, version })) };
    });
    // The client is answered before the participants have written, so this read races with them.
    if (result && random.chance(0.5)) await readInSession(client, random, name, [...result.reads, ...result.writes]);
    else if (random.chance(0.5)) await listPage(client, random);
    else if (written.length > 0) await readEach(client, random, written, 'linearizable');
  }

  return {
    async step(client, random) {
      clients.add(client);
      if (random.chance(0.6)) await transact(client, random);
      else if (random.chance(0.4)) for (let i = 0; i < 2; i++) await listPage(client, random);
      else await random.pick([get, put])(client, random.pick(keys));
    },
    async finish(client) {
      const { error } = await record([], async () => {
        const found = await client.snapshot(keys);
        return { reads: keys.map((key, i) => readOf(key, found[i]!)), writes: [] };
      });
      const anomaly = checkSerializable(history);
      if (anomaly !== null) env.fail(`not strictly serializable: ${anomaly}`);
      if (error !== undefined) throw new Error(`the final read failed: ${error}`);
    },
  };
}
