/** Bursts of transactions across shards that all name one counter, so that they share commits and contend for its lock. */

import type { SeededRandom } from '../../../../seeded-random.ts';
import type { GetResult, IncrResult, ListedKey, QuorateClient } from '../../../client/index.ts';
import {
  type Call,
  type CheckEnvironment,
  type Checker,
  call,
  checkErrorCode,
  type Environment,
  evidenceOf,
  required,
} from '../calls.ts';
import type { Workload, WorkloadRun } from '../workload.ts';
import {
  type Branch,
  type Comparison,
  checkBusyKey,
  MISSING,
  type Request,
  type Result,
  type State,
} from './history.ts';

type Transaction = ReturnType<QuorateClient['txn']>;
type Plan = Omit<Request, 'calls'>;
type Input = ({ readonly kind: 'transaction' } & Plan) | { readonly kind: 'final read' };

/** The result of the final read. A long run has many receipts, so they are tuples, with names that lack the prefix. */
interface Listing {
  readonly counter: State;
  readonly receipts: readonly (readonly [name: string, value: number, revision: number, version: number])[];
}

/** With this many more keys, a transaction is wide and uses the three-commit protocol. */
const WIDE_KEYS = 100;
/** Not an integer, so an increment fails. A backup's check of the total still counts it as 0. */
const TEXT = '0.0';
/** Short enough to end while a request waits for a lock or a commit. */
const SHORT_TIMEOUTS_MS = [10, 40, 150, 600];
/** Every burst leaves receipts, so a pause after it limits the data of a long run. */
const PAUSE_MS = 300;

/** The counter. Its slot is that of the prefix. */
export const busyKeyOf = (prefix: string): string => `${prefix}counter{${prefix}}`;

const stateOf = (found: GetResult | IncrResult | ListedKey | null | undefined): State =>
  found ? { value: Number(String(found.value)), revision: Number(found.revision) } : MISSING;

export function busyKey(env: Environment): WorkloadRun {
  const counter = busyKeyOf(env.prefix);
  const text = `${env.prefix}text`;
  const clients = new Set<QuorateClient>();
  /** The states of the counter that responses have shown, in ascending order. */
  const seen = [MISSING];
  let hasText = false;
  let requests = 0;

  function drawComparison(random: SeededRandom): Comparison {
    if (random.chance(0.2)) return { exists: random.chance(0.6) };
    // A value that is ahead holds only after other transactions of the burst, which may be in the same commit.
    if (random.chance(0.5)) return { value: seen.at(-1)!.value + random.int(0, 2) };
    return { revision: (random.chance(0.5) ? seen.at(-1)! : random.pick(seen.slice(-5))).revision };
  }

  function drawBranches(random: SeededRandom): Pick<Request, 'comparison' | 'success' | 'failure'> {
    if (random.chance(0.45))
      return { comparison: null, success: hasText && random.chance(0.2) ? 'fail' : 'increment', failure: 'empty' };
    const [success, other] = random.chance(0.7) ? (['increment', 'note'] as const) : (['note', 'increment'] as const);
    return { comparison: drawComparison(random), success, failure: random.pick(['empty', 'read', 'read', other]) };
  }

  function addComparison(txn: Transaction, comparison: Comparison): Transaction {
    if ('exists' in comparison) return comparison.exists ? txn.ifExists(counter) : txn.ifAbsent(counter);
    if ('value' in comparison) return txn.ifValue(counter, `${comparison.value}`);
    return txn.ifRevision(counter, `${comparison.revision}`);
  }

  function addBranch(txn: Transaction, branch: Branch, receipt: string): Transaction {
    if (branch === 'increment' || branch === 'fail') txn.incr(counter).incr(receipt, -1);
    if (branch === 'fail') txn.incr(text);
    if (branch === 'note') txn.incr(receipt, 0);
    if (branch === 'read') txn.get(counter);
    return txn;
  }

  /** @param unused keys that never exist, which the transaction compares only to involve their shards */
  function build(client: QuorateClient, request: Plan, unused: readonly string[]): Transaction {
    const txn = addBranch(client.txn(), request.success, request.name);
    txn.else((otherwise) => addBranch(otherwise, request.failure, request.name));
    for (const key of unused) txn.ifAbsent(key);
    return request.comparison === null ? txn : addComparison(txn, request.comparison);
  }

  function resultOf(request: Plan, { succeeded, results }: Awaited<ReturnType<Transaction['commit']>>): Result {
    const branch = succeeded ? request.success : request.failure;
    const [first, second] = (results as (GetResult | IncrResult | null)[]).map(stateOf) as [State, State];
    if (branch === 'empty') return { succeeded };
    if (branch === 'note') return { succeeded, receipt: first };
    if (first.value > seen.at(-1)!.value) seen.push(first);
    return branch === 'read' ? { succeeded, counter: first } : { succeeded, counter: first, receipt: second };
  }

  /** Sends a new request, and sometimes repeats it through any client, during the first call or after it. */
  async function submit(client: QuorateClient, random: SeededRandom, stem: string, unusedKeys: number): Promise<void> {
    const request: Plan = { name: `${stem}${requests}`, ...drawBranches(random) };
    const calls: Call[] = [];
    const { name, comparison, success, failure } = request;
    const description = `${name}: ${comparison ? `if ${JSON.stringify(comparison)} ${success} else ${failure}` : success}`;
    const idempotencyKey = random.chance(0.85) && `request-${requests}`;
    requests++;
    const length = random.chance(0.03) ? WIDE_KEYS : unusedKeys;
    const unused = Array.from({ length }, (_, i) => `${env.prefix}unused${i}`);
    const send = async (sender: QuorateClient): Promise<void> => {
      const options = { idempotencyKey, ...(random.chance(0.15) && { timeoutMs: random.pick(SHORT_TIMEOUTS_MS) }) };
      const run = async () => resultOf(request, await build(sender, request, unused).commit(options));
      calls.push(await call<Result, Input>(env, description, run, { kind: 'transaction', ...request }));
    };
    if (idempotencyKey === false) return send(client);
    const repeat = () => send(random.pick([client, ...clients]));
    await Promise.all([send(client), random.chance(0.25) && env.sleep(random.pick([0, 0, 5, 30])).then(repeat)]);
    if (random.chance(calls.some(({ outcome }) => outcome === 'unknown') ? 0.5 : 0.1)) await repeat();
  }

  /** Reads again if a request that got no response takes effect between the pages of the list. */
  async function readFinalState(client: QuorateClient): Promise<Listing> {
    for (;;) {
      const before = stateOf(await client.get(counter));
      const receipts = new Map<string, State & { version: number }>();
      for await (const item of client.list({ prefix: env.prefix }))
        receipts.set(String(item.key), { ...stateOf(item), version: item.version });
      for (const key of [counter, text]) receipts.delete(key);
      if (stateOf(await client.get(counter)).revision !== before.revision) continue;
      return {
        counter: before,
        receipts: [...receipts].map(([key, { value, revision, version }]) => [
          key.slice(env.prefix.length),
          value,
          revision,
          version,
        ]),
      };
    }
  }

  return {
    async step(client, random) {
      clients.add(client);
      if (!hasText && (await call(env, `put ${text}`, () => client.put(text, TEXT))).result) hasText = true;
      // Transactions share a commit if they have the same shards, so the receipts of a burst mostly have one hash tag.
      // The smallest key determines the home: a receipt in `a`, or the counter if the receipts are in `z`.
      const tag = random.chance(0.85) ? `{${random.int(0, 99)}}` : '';
      const unusedKeys = random.pick([0, 0, 2]);
      const stem = `${env.prefix}${random.pick(['a', 'a', 'z'])}${tag}/`;
      const burst = Array.from({ length: random.int(4, 8) }, async () => {
        await submit(client, random, stem, unusedKeys);
        // The client is answered before the counter's shard has written, so this request finds the lock still held.
        if (random.chance(0.25)) await submit(client, random, `${env.prefix}a/`, 0);
      });
      await Promise.all(burst);
      await env.sleep(PAUSE_MS);
    },
    async finish(client) {
      const run = () => readFinalState(client);
      required(
        await call<Listing, Input>(env, 'final read of the counter and all receipts', run, { kind: 'final read' }),
      );
    },
  };
}

export function busyKeyChecker(env: CheckEnvironment): Checker {
  const requests = new Map<string, Request>();
  let finalRead: Call | undefined;
  return {
    observe(call: Call<Result, Input>) {
      const { input } = call;
      checkErrorCode(env, call, input?.kind === 'transaction' && input.success === 'fail' ? ['not_a_number'] : []);
      if (input?.kind === 'final read') finalRead = call;
      if (input?.kind !== 'transaction') return;
      requests.getOrInsert(input.name, { ...input, calls: [] }).calls.push(call);
    },
    finish() {
      if (finalRead?.result === undefined) throw new Error('invariant: the history has a final read');
      const listing = finalRead.result as Listing;
      const receipts = new Map(
        listing.receipts.map(([name, value, revision, version]) => [env.prefix + name, { value, revision, version }]),
      );
      const anomaly = checkBusyKey([...requests.values()], { read: finalRead, counter: listing.counter, receipts });
      if (anomaly !== null) env.fail(anomaly.message, evidenceOf(anomaly.calls));
    },
  };
}

export const BUSY_KEY: Workload = {
  name: 'busy-key',
  description: 'bursts of transactions on one counter; each applies once, in one order',
  needsFinish: true,
  isUnmeasured: true,
  start: busyKey,
  checker: busyKeyChecker,
};
