/** Lists, reads, follows and consumes the logs. */
import type { SeededRandom } from '../../../../seeded-random.ts';
import { consumerKey, entryKey } from '../../../api/data/log-keys.ts';
import { type LogEntry, type LogReadOptions, LogTruncated, type QuorateClient } from '../../../client/index.ts';
import { type Call, call } from '../calls.ts';
import type { Consumed, Entries, Input, Read } from './history.ts';
import { CONSUMED, LOGS, type LogSet } from './log-set.ts';

type Item = Pick<LogEntry, 'key'> & { readonly value?: Buffer | null };

const CONSUMER = 'totals';
/** How far a second reader goes back. It often finds its place trimmed. */
const RECENT_ENTRIES = 12;

const pairOf = ({ key, value }: Item): [number, string] => [
  Number(String(key).split('/').at(-1)),
  String(value).trimEnd(),
];

export class Readers {
  /** The position up to which a log has been read. */
  readonly lastRead = new Map(LOGS.map((log) => [log, 0]));
  /** True once the consumer has a stored position. A trim before that would not wait for it. */
  hasConsumer = false;
  readonly #logs: LogSet;
  /** By log, the cursors of the entries that were read last. */
  readonly #cursors = new Map<string, string[]>(LOGS.map((log) => [log, []]));

  constructor(logs: LogSet) {
    this.#logs = logs;
  }

  /** Unlike the client's reader, a list does not depend on the counter. */
  list(client: QuorateClient, log: string, pageSize: number, after = this.lastRead.get(log)!): Promise<Call<Entries>> {
    const key = this.#logs.keyOf(log);
    const start = entryKey(Buffer.from(key), BigInt(after + 1));
    const input: Read = { kind: 'read', log, after, isComplete: true, isList: true };
    return this.#record(`list ${log} after ${after}`, input, () => client.list({ prefix: `${key}/`, start, pageSize }));
  }

  /** Ends after `count` entries, or when the signal aborts. */
  follow(client: QuorateClient, log: string, count: number, signal?: AbortSignal, from?: string) {
    const after = this.lastRead.get(log)!;
    const entries = () => this.#entries(client, log, { after: from ?? after, follow: true, signal });
    const input: Read = { kind: 'read', log, after, isComplete: false };
    return this.#record(`follow ${log} after ${from ?? after}`, input, async function* () {
      try {
        for await (const entry of entries()) {
          yield entry;
          if (Number(entry.position) === after + count) return;
        }
      } catch (error) {
        if (!signal?.aborted || error !== signal.reason) throw error;
      }
    });
  }

  /** Reads a log from where the last read ended. A follower stops after `followMs`. */
  resume(client: QuorateClient, log: string, followMs: number, random: SeededRandom): Promise<Call<Entries>> {
    if (!this.#logs.hasLevel6 || random.chance(0.25)) return this.list(client, log, random.pick([5, 100]));
    const from = this.#placeAt(log, this.lastRead.get(log)!, random);
    if (random.chance(0.5)) return this.#read(client, log, from);
    const stop = new AbortController();
    void this.#logs.env.sleep(followMs).then(() => stop.abort());
    return this.follow(client, log, Number.POSITIVE_INFINITY, stop.signal, from);
  }

  /** Reads entries a second time, which shows whether they have changed, and whether a deletion is reported. */
  reread(client: QuorateClient, log: string, random: SeededRandom): Promise<Call<Entries>> {
    const position = Math.max(0, this.lastRead.get(log)! - random.int(1, RECENT_ENTRIES));
    return this.#read(client, log, this.#placeAt(log, position, random));
  }

  /** Runs one instance of the consumer to the end of the log, and then reads its position and effects at one instant. */
  async consume(client: QuorateClient): Promise<Call<Consumed>> {
    const { env } = this.#logs;
    const log = this.#logs.keyOf(CONSUMED);
    // Without the log's tag, these keys are mostly on other shards.
    const [countKey, sumKey] = [`${env.prefix}consumed/count`, `${env.prefix}consumed/sum`];
    const run = async (): Promise<Consumed> => {
      const entries: [number, string][] = [];
      await client.log(log).consume(
        CONSUMER,
        (entry, tx) => {
          entries.push(pairOf(entry));
          tx.incr(countKey);
          tx.incr(sumKey, Number(entry.position));
        },
        { follow: false },
      );
      const stored = await client.snapshot([consumerKey(Buffer.from(log), CONSUMER), countKey, sumKey]);
      const [position, count, sum] = stored.map((item) => Number.parseInt(String(item?.value ?? 0), 10));
      return { entries, position: position!, count: count!, sum: sum! };
    };
    const finished = await call<Consumed, Input>(env, `consume ${CONSUMED}`, run, { kind: 'consume', log: CONSUMED });
    this.hasConsumer ||= finished.outcome === 'committed';
    return finished;
  }

  /** Returns the position, or often its cursor. */
  #placeAt(log: string, position: number, random: SeededRandom): string {
    const cursor = this.#cursors.get(log)!.find((each) => each.startsWith(`${position}-`));
    return (random.chance(0.7) && cursor) || String(position);
  }

  #read(client: QuorateClient, log: string, from: string): Promise<Call<Entries>> {
    const input: Read = { kind: 'read', log, after: Number.parseInt(from, 10), isComplete: true };
    return this.#record(`read ${log} after ${from}`, input, () => this.#entries(client, log, { after: from }));
  }

  async *#entries(client: QuorateClient, log: string, options: LogReadOptions): AsyncGenerator<LogEntry> {
    const cursors = this.#cursors.get(log)!;
    for await (const entry of client.log(this.#logs.keyOf(log)).read(options)) {
      if (!cursors.includes(entry.cursor) && cursors.push(entry.cursor) > RECENT_ENTRIES) cursors.shift();
      yield entry;
    }
  }

  async #record(name: string, input: Read, items: () => AsyncIterable<Item>): Promise<Call<Entries>> {
    const run = async (): Promise<Entries> => {
      const entries: Entries[number][] = [];
      try {
        for await (const item of items()) entries.push(pairOf(item));
      } catch (error) {
        if (!(error instanceof LogTruncated)) throw error;
        entries.push([Number(error.resumeAfter), null]);
      }
      return entries;
    };
    const finished = await call(this.#logs.env, name, run, input);
    this.lastRead.set(input.log, Math.max(this.lastRead.get(input.log)!, finished.result?.at(-1)?.[0] ?? 0));
    return finished;
  }
}
