/**
 * Bursts of appends to a few logs, alone and in transactions of which many abort. Meanwhile, clients read, consume, trim
 * and delete the logs, and try to overwrite them.
 */

import type { SeededRandom } from '../../../../seeded-random.ts';
import type { QuorateClient } from '../../../client/index.ts';
import { type Call, type CheckEnvironment, type Checker, call, type Environment, required } from '../calls.ts';
import type { Workload, WorkloadRun } from '../workload.ts';
import { deleteUnread, overwrite, trim } from './changes.ts';
import {
  type Appended,
  type Branch,
  entryValue,
  type FinalState,
  type Input,
  LogsChecker,
  type Request,
} from './history.ts';
import { CONSUMED, DELETED, LOGS, LogSet } from './log-set.ts';
import { Readers } from './readers.ts';

type Document = Parameters<QuorateClient['rawTxn']>[0];
type Operations = NonNullable<Document['success']>;
type Options = NonNullable<Parameters<QuorateClient['rawTxn']>[1]>;

/** A request as the checker needs it, and the function that sends it. */
interface Plan {
  readonly request: Request;
  readonly description: string;
  send(client: QuorateClient, options: Options): Promise<Appended>;
}

/** Pads a value, which is too large for a shared commit then. */
const PADDING = ' '.repeat(300_000);
/** Short enough to end while a request waits for a lock or a commit. */
const SHORT_TIMEOUTS_MS = [10, 40, 150, 600];
/** Bursts leave receipts, so a pause after each limits the data of a long run. */
const PAUSE_MS = 300;

/** @param movingTag a hash tag, with its braces, whose slot is often moved */
export function logs(env: Environment, movingTag: string): WorkloadRun {
  const { prefix } = env;
  const set = new LogSet(env, movingTag);
  const readers = new Readers(set);
  const { lastSeen, receipts } = set;
  const keyOf = (log: string): string => set.keyOf(log);
  /** A key that holds no number, so that an increment fails. */
  const textKey = (place: string): string => `${prefix}text${place}`;
  const clients = new Set<QuorateClient>();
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
    const place = random.chance(0.25) ? set.tagOf(log) : '';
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

  /** @param isProtecting true if the cluster had level 6 before the request's first call */
  async function send(client: QuorateClient, plan: Plan, options: Options, isProtecting: boolean): Promise<Call> {
    const { request, description } = plan;
    const sent = await call(env, `${request.name} (${description})`, () => plan.send(client, options), request);
    for (const [i, log] of sent.result ? request[sent.result.branch].entries() : []) {
      lastSeen.set(log, Math.max(lastSeen.get(log)!, sent.result!.positions[i]!));
      if (isProtecting) set.protected.add(log);
    }
    return sent;
  }

  /** Sends a new request, and sometimes repeats it through any client, during the first call or after it. */
  async function submit(client: QuorateClient, log: string, random: SeededRandom): Promise<void> {
    const name = `q${++requests}`;
    const plan = (random.chance(0.3) ? planSingle : planTransaction)(name, log, random);
    const idempotencyKey = random.chance(0.85) && name;
    const { hasLevel6 } = set;
    const sendBy = (sender: QuorateClient): Promise<Call> => {
      const timeout = random.chance(0.1) && { timeoutMs: random.pick(SHORT_TIMEOUTS_MS) };
      return send(sender, plan, { idempotencyKey, ...timeout }, hasLevel6);
    };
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
    const texts = ['', movingTag, set.tagOf('c')].map((place) => textKey(place));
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
    const sent = await send(client, plan, {}, set.hasLevel6);
    hasTexts ||= sent.outcome === 'committed';
    return sent;
  }

  async function readAndTrim(client: QuorateClient, log: string, random: SeededRandom): Promise<void> {
    const { result } = await readers.resume(client, log, PAUSE_MS, random);
    if (!result?.length || (log === CONSUMED && !readers.hasConsumer) || random.chance(0.6)) return;
    // Often removes every entry, after which only the counter has the position.
    await trim(set, client, log, readers.lastRead.get(log)! + random.int(0, 1));
  }

  /** Returns the calls that run beside a burst of appends to the log. */
  function companions(client: QuorateClient, log: string, random: SeededRandom): (() => Promise<unknown>)[] {
    const chosen: (() => Promise<unknown>)[] = [() => readAndTrim(client, log, random)];
    if (!set.hasLevel6) return chosen;
    if (random.chance(0.25)) chosen.push(() => readers.reread(client, log, random));
    if (set.protected.size > 0 && random.chance(0.7))
      chosen.push(() => overwrite(set, client, random.pick([...set.protected]), `q${++requests}`, random));
    if (log === DELETED && set.protected.has(log) && random.chance(0.6))
      chosen.push(() => deleteUnread(set, client, random));
    // Two instances compete. Most steps run none, so that the consumer falls behind and trims must stop at it.
    if (!readers.hasConsumer || (log === CONSUMED && random.chance(0.25)))
      for (const instance of [client, random.pick([...clients])]) chosen.push(() => readers.consume(instance));
    return chosen;
  }

  /** Reads again if a request that got no response takes effect meanwhile. */
  async function readFinalState(client: QuorateClient): Promise<FinalState> {
    const readCounters = async (): Promise<number[]> =>
      (await client.snapshot(LOGS.map(keyOf))).map((counter) => Number(counter?.value.toString() ?? 0));
    for (;;) {
      const counters = await readCounters();
      await Promise.all(LOGS.map(async (log) => required(await readers.list(client, log, 1_000, 0))));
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
      if (!set.hasLevel6) await set.readLevel(client);
      if (!hasTexts) await probe(client);
      if (hasTexts) {
        const log = random.pick(['a', 'a', 'b', 'c']);
        const burst = Array.from({ length: random.int(2, 5) }, () =>
          submit(client, random.chance(0.75) ? log : random.pick(LOGS), random),
        );
        const others = companions(client, log, random).map((run) => env.sleep(random.between(0, 30)).then(run));
        await Promise.all([...burst, ...others]);
      }
      await env.sleep(PAUSE_MS);
    },
    async finish(client) {
      if (!set.hasLevel6) required(await set.readLevel(client));
      // A cluster that rejects every append violates nothing, so one must succeed after the faults, and wake a follower.
      required(await readers.list(client, 'a', 1_000));
      const followed = set.hasLevel6 && readers.follow(client, 'a', 1);
      await env.sleep(PAUSE_MS);
      required(await probe(client));
      if (followed) required(await followed);
      if (set.hasLevel6) required(await readers.consume(client));
      const run = (): Promise<FinalState> => readFinalState(client);
      required(await call<FinalState, Input>(env, 'final read of counters and receipts', run, { kind: 'final read' }));
    },
  };
}

export const logsChecker = (env: CheckEnvironment): Checker => new LogsChecker(env);

export const LOG_APPENDS: Workload = {
  name: 'logs',
  description:
    'appends to logs, trims, deletes and consumes them; no position is reused, and no entry changes, is skipped or takes effect twice',
  needsFinish: true,
  isUnmeasured: true,
  start: (context) => logs(context, context.movingTag),
  checker: logsChecker,
};
