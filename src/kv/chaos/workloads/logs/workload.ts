/** Bursts of appends to a few logs, alone and in transactions of which many abort, with a reader that resumes and trims. */

import type { SeededRandom } from '../../../../seeded-random.ts';
import { LEVEL_5 } from '../../../../shardctrl/index.ts';
import { entryKey } from '../../../api/data/log-keys.ts';
import type { QuorateClient } from '../../../client/index.ts';
import { type Call, type CheckEnvironment, type Checker, call, type Environment, required } from '../calls.ts';
import type { Workload, WorkloadRun } from '../workload.ts';
import {
  type Appended,
  type Branch,
  type Entries,
  entryValue,
  type FinalState,
  type Input,
  LogsChecker,
  type Request,
} from './history.ts';

type Document = Parameters<QuorateClient['rawTxn']>[0];
type Operations = NonNullable<Document['success']>;
type Options = NonNullable<Parameters<QuorateClient['rawTxn']>[1]>;

/** A request as the checker needs it, and the function that sends it. */
interface Plan {
  readonly request: Request;
  readonly description: string;
  send(client: QuorateClient, options: Options): Promise<Appended>;
}

/** `a` and `b` share a hash tag, so that one branch can append to both. */
const LOGS = ['a', 'b', 'c'];
/** Pads a value, which is too large for a shared commit then. */
const PADDING = ' '.repeat(300_000);
/** Short enough to end while a request waits for a lock or a commit. */
const SHORT_TIMEOUTS_MS = [10, 40, 150, 600];
/** Bursts leave receipts, so a pause after each limits the data of a long run. */
const PAUSE_MS = 300;

/** @param movingTag a hash tag, with its braces, whose slot is often moved */
export function logs(env: Environment, movingTag: string): WorkloadRun {
  const { prefix } = env;
  const keyOf = (log: string): string => `${prefix}log-${log}${log === 'c' ? `{${prefix}c}` : movingTag}`;
  const receipts = `${prefix}receipts/`;
  /** A key that holds no number, so that an increment fails. */
  const textKey = (place: string): string => `${prefix}text${place}`;
  const clients = new Set<QuorateClient>();
  /** The highest position that a response has shown. */
  const lastSeen = new Map(LOGS.map((log) => [log, 0]));
  /** The position up to which a log has been read. */
  const lastRead = new Map(lastSeen);
  /** The logs that are being read or trimmed. One consumer does both, so that it never finds its entries trimmed. */
  const consumed = new Set<string>();
  let hasTexts = false;
  let requests = 0;

  /** The client joins concurrent single appends into a batch. */
  function planSingle(name: string, log: string, random: SeededRandom): Plan {
    const isRefused = random.chance(0.15);
    const refusal = isRefused && { refusal: 'precondition_failed' };
    return {
      request: { kind: 'append', name, success: [log], failure: [], hasReceipt: false, ...refusal },
      description: `append to ${log}${isRefused ? ' with a false condition' : ''}`,
      async send(client, options) {
        const append = { op: 'append', key: keyOf(log), value: entryValue(name, 'success', 0) } as const;
        const [settled] = await client.batch([{ ...append, ...options, ...(isRefused && { ifMatch: '999999999' }) }]);
        if (settled.status === 'rejected') throw settled.reason;
        return { branch: 'success', positions: [Number(settled.value.position)] };
      },
    };
  }

  function planTransaction(name: string, log: string, random: SeededRandom): Plan {
    const drawLogs = (length: number): string[] =>
      Array.from({ length }, (_, i) => (i === 0 || log === 'c' ? log : random.pick(['a', 'b'])));
    const kind = random.pick(['plain', 'plain', 'expected', 'false', 'refused', 'range', 'entries'] as const);
    const expected = lastSeen.get(log)! + random.int(0, 1);
    const request: Request = {
      kind: 'append',
      name,
      success: drawLogs(random.pick([1, 1, 2, 3])),
      failure: kind === 'false' || kind === 'expected' ? drawLogs(random.pick([0, 0, 1])) : [],
      hasReceipt: random.chance(0.85),
      ...(kind === 'expected' && { expected }),
      ...(kind !== 'expected' && kind !== 'entries' && { outcome: kind === 'false' ? 'failure' : 'success' }),
      ...(kind === 'refused' && { refusal: 'not_a_number' }),
    };
    // Without the log's tag, a key is mostly on another shard.
    const place = random.chance(0.25) ? keyOf(log).slice(keyOf(log).indexOf('{')) : '';
    const unused = `${prefix}unused${place}/${name}`;
    const padding = random.chance(0.01) ? PADDING : '';
    // The transactions of other logs write this key too, so it is often locked.
    const busy = random.chance(0.3) ? [{ op: 'incr', key: `${prefix}busy` } as const] : [];
    const branchOf = (branch: Branch): Operations => {
      if (request[branch].length === 0) return [];
      const appends = request[branch].map((each, i) => {
        const value = entryValue(name, branch, i) + (i === 0 ? padding : '');
        return { op: 'append', key: keyOf(each), value } as const;
      });
      const receipt = { op: 'put', key: `${receipts}${place}/${name}`, value: branch } as const;
      return [...appends, ...(request.hasReceipt ? [receipt] : []), ...busy];
    };
    const compare: NonNullable<Document['compare']> = {
      plain: [],
      expected: [expected === 0 ? { key: keyOf(log), exists: false } : { key: keyOf(log), value: `${expected}` }],
      false: [{ key: unused, exists: true }],
      refused: [],
      range: [{ prefix: `${unused}/`, exists: false }],
      // Locks the entries of a log without its counter.
      entries: [{ prefix: `${keyOf(random.pick(LOGS))}/`, exists: true }],
    }[kind];
    const refused: Operations = kind === 'refused' ? [{ op: 'incr', key: textKey(place) }] : [];
    const document = { compare, success: [...branchOf('success'), ...refused], failure: branchOf('failure') };
    return {
      request,
      description: `${kind} transaction, append to ${request.success} else ${request.failure.join() || 'none'}`,
      async send(client, options) {
        const { succeeded, results } = await client.rawTxn(document, options);
        const branch = succeeded ? 'success' : 'failure';
        return { branch, positions: request[branch].map((_, i) => Number(results[i]!.position)) };
      },
    };
  }

  async function send(client: QuorateClient, plan: Plan, options: Options): Promise<Call<Appended>> {
    const { request, description } = plan;
    const sent = await call(env, `${request.name} (${description})`, () => plan.send(client, options), request);
    for (const [i, log] of sent.result ? request[sent.result.branch].entries() : [])
      lastSeen.set(log, Math.max(lastSeen.get(log)!, sent.result!.positions[i]!));
    return sent;
  }

  /** Sends a new request, and sometimes repeats it through any client, during the first call or after it. */
  async function submit(client: QuorateClient, log: string, random: SeededRandom): Promise<void> {
    const name = `q${++requests}`;
    const plan = (random.chance(0.3) ? planSingle : planTransaction)(name, log, random);
    const idempotencyKey = random.chance(0.85) && name;
    const sendBy = (sender: QuorateClient): Promise<Call> =>
      send(sender, plan, { idempotencyKey, ...(random.chance(0.1) && { timeoutMs: random.pick(SHORT_TIMEOUTS_MS) }) });
    if (idempotencyKey === false) return void (await sendBy(client));
    const repeat = (): Promise<Call> => sendBy(random.pick([client, ...clients]));
    const [first] = await Promise.all([
      sendBy(client),
      random.chance(0.15) && env.sleep(random.pick([0, 5, 30])).then(repeat),
    ]);
    if (random.chance(first.outcome === 'unknown' ? 0.5 : 0.1)) await repeat();
  }

  /** Appends once, and writes the keys that refused transactions need. */
  async function probe(client: QuorateClient): Promise<Call> {
    const name = `q${++requests}`;
    const texts = ['', movingTag, `{${prefix}c}`].map((place) => textKey(place));
    const plan: Plan = {
      request: { kind: 'append', name, success: ['a'], failure: [], hasReceipt: false },
      description: 'append to a',
      async send(sender) {
        const txn = sender.txn().append(keyOf('a'), entryValue(name, 'success', 0));
        for (const key of texts) txn.put(key, 'text');
        const { results } = await txn.commit();
        return { branch: 'success', positions: [Number((results[0] as { position: string }).position)] };
      },
    };
    const sent = await send(client, plan, {});
    hasTexts ||= sent.outcome === 'committed';
    return sent;
  }

  /** Reads a log from where the last read ended. */
  async function read(
    log: string,
    verb: 'list' | 'read' | 'follow',
    entriesAfter: (after: number) => AsyncIterable<{ readonly key: Buffer; readonly value?: Buffer | null }>,
  ): Promise<Call<Entries>> {
    const after = lastRead.get(log)!;
    const run = async (): Promise<Entries> => {
      const entries: [number, string][] = [];
      for await (const { key, value } of entriesAfter(after))
        entries.push([Number(String(key).split('/').at(-1)), String(value).trimEnd()]);
      return entries;
    };
    const input = { kind: 'read', log, after, isComplete: verb !== 'follow' } as const;
    const finished = await call<Entries, Input>(env, `${verb} ${log} after ${after}`, run, input);
    lastRead.set(log, finished.result?.at(-1)?.[0] ?? after);
    return finished;
  }

  /** Unlike the client's reader, a list does not depend on the counter. */
  const list = (client: QuorateClient, log: string, pageSize: number): Promise<Call<Entries>> =>
    read(log, 'list', (after) => {
      const start = entryKey(Buffer.from(keyOf(log)), BigInt(after + 1));
      return client.list({ prefix: `${keyOf(log)}/`, start, pageSize });
    });

  /** Ends after `count` entries, or when the signal aborts. */
  const follow = (client: QuorateClient, log: string, count: number, signal?: AbortSignal): Promise<Call<Entries>> =>
    read(log, 'follow', async function* (after) {
      try {
        for await (const entry of client.log(keyOf(log)).read({ after, follow: true, signal })) {
          yield entry;
          if (Number(entry.position) === after + count) return;
        }
      } catch (error) {
        if (!signal?.aborted || error !== signal.reason) throw error;
      }
    });

  function readSomehow(client: QuorateClient, log: string, random: SeededRandom): Promise<Call<Entries>> {
    if (random.chance(0.4)) return list(client, log, random.pick([5, 100]));
    if (random.chance(0.6)) return read(log, 'read', (after) => client.log(keyOf(log)).read({ after }));
    const stop = new AbortController();
    void env.sleep(PAUSE_MS).then(() => stop.abort());
    return follow(client, log, Number.POSITIVE_INFINITY, stop.signal);
  }

  async function consume(client: QuorateClient, log: string, random: SeededRandom): Promise<void> {
    if (consumed.has(log)) return;
    consumed.add(log);
    const { result } = await readSomehow(client, log, random);
    if (result?.length && random.chance(0.3)) {
      // Often removes every entry, after which only the counter has the position.
      const before = lastRead.get(log)! + random.int(0, 1);
      await call(env, `trim ${log} before ${before}`, () => client.log(keyOf(log)).trim(before), { kind: 'trim' });
    }
    consumed.delete(log);
  }

  /** Reads again if a request that got no response takes effect meanwhile. */
  async function readFinalState(client: QuorateClient): Promise<FinalState> {
    const readCounters = async (): Promise<number[]> =>
      (await client.snapshot(LOGS.map(keyOf))).map((counter) => Number(counter?.value.toString() ?? 0));
    for (;;) {
      const counters = await readCounters();
      await Promise.all(LOGS.map(async (log) => required(await list(client, log, 1_000))));
      const found: FinalState['receipts'][number][] = [];
      for await (const { key, value, version } of client.list({ prefix: receipts, pageSize: 1_000 }))
        found.push([String(key).split('/').at(-1)!, String(value), version]);
      if ((await readCounters()).join() !== counters.join()) continue;
      return { counters: Object.fromEntries(LOGS.map((log, i) => [log, counters[i]!])), receipts: found };
    }
  }

  return {
    async step(client, random) {
      clients.add(client);
      if (!hasTexts) await probe(client);
      if (hasTexts) {
        const log = random.pick(['a', 'a', 'b', 'c']);
        const burst = Array.from({ length: random.int(3, 6) }, () =>
          submit(client, random.chance(0.75) ? log : random.pick(LOGS), random),
        );
        await Promise.all([...burst, env.sleep(random.between(0, 30)).then(() => consume(client, log, random))]);
      }
      await env.sleep(PAUSE_MS);
    },
    async finish(client) {
      // A cluster that rejects every append violates nothing, so one must succeed after the faults, and wake a follower.
      required(await list(client, 'a', 1_000));
      const followed = follow(client, 'a', 1);
      await env.sleep(PAUSE_MS);
      required(await probe(client));
      required(await followed);
      const run = (): Promise<FinalState> => readFinalState(client);
      required(await call<FinalState, Input>(env, 'final read of counters and receipts', run, { kind: 'final read' }));
    },
  };
}

export const logsChecker = (env: CheckEnvironment): Checker => new LogsChecker(env);

export const LOG_APPENDS: Workload = {
  name: 'logs',
  description: 'appends to logs, of which many abort; positions follow the order of commits, with no gap or duplicate',
  level: LEVEL_5,
  needsFinish: true,
  isUnmeasured: true,
  start: (context) => logs(context, context.movingTag),
  checker: logsChecker,
};
