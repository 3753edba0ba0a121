/**
 * A client that increments and touches counters in batches, and reads them back in its session through random nodes.
 * It checks that increments apply at most once and in order, that a touch sets the expiry and keeps the value, and that
 * no session read is older than an earlier response. It never retries, so that it sees every outcome.
 *
 * Now and then it takes another counter through every way to set, keep and remove an expiry, or lets several
 * bounded increments compete for a quota.
 */
import type { BatchOp, Op, OpResult } from '../../../src/kv/api/index.ts';
import type { HttpResponse } from '../../../src/kv/client/index.ts';
import type { SeededRandom } from '../../../src/seeded-random.ts';
import type { SimScheduler } from '../../support/clock.ts';
import type { SimHttp } from '../../support/sim-http.ts';
import { CounterLedger } from '../invariants/idempotency/counter-ledger.ts';
import { checkQuota, type QuotaCall } from '../invariants/idempotency/quota-ledger.ts';

interface CountersOptions {
  readonly scheduler: SimScheduler;
  readonly http: SimHttp;
  readonly endpoints: readonly string[];
  readonly random: SeededRandom;
  readonly failed: (what: string) => void;
}

interface Counter {
  readonly key: string;
  readonly ledger: CounterLedger;
  touched: boolean;
}

const COUNTERS = 4;
const PREFIX = 'counter/';
const YEAR_MS = 365 * 86_400_000;
/** So far ahead that no clock fault matters. */
const FAR = { expiresAt: Date.UTC(2500, 0), minMs: 400 * YEAR_MS, maxMs: 530 * YEAR_MS };
const QUERY = 'consistency=session&timeout=1500ms';

export class Counters {
  readonly #options: CountersOptions;
  #counters: Counter[] = [];
  #created = 0;
  #sessionToken = '';
  /** 1 while a round of requests is in flight. */
  open = 0;

  constructor(options: CountersOptions) {
    this.#options = { ...options, random: options.random.fork('counters') };
  }

  async run(isRunning: () => boolean): Promise<void> {
    const { scheduler, random } = this.#options;
    while (isRunning()) {
      this.open = 1;
      this.#counters = this.#counters.filter(({ ledger }) => !ledger.exhausted);
      while (this.#counters.length < COUNTERS) {
        this.#counters.push({ key: `${PREFIX}${this.#created++}`, ledger: new CounterLedger(), touched: false });
      }
      await this.#batch(Array.from({ length: random.int(1, 5) }, () => this.#drawOp()));
      await this.#batch(this.#counters.map(({ key }) => ({ op: 'get', key })));
      await (random.chance(0.1) ? this.#list() : this.#get(random.pick(this.#counters)));
      if (random.chance(0.15)) await this.#checkExpiry();
      if (random.chance(0.3)) await this.#checkQuota();
      if (random.chance(0.05)) await this.#checkReadLimit();
      this.open = 0;
      await new Promise<void>((resolve) => scheduler.after(random.between(0, 1_500), resolve));
    }
  }

  #drawOp(): BatchOp {
    const { random } = this.#options;
    const { key, ledger } = random.pick(this.#counters);
    if (random.chance(0.3)) return random.chance(0.5) ? { op: 'get', key } : { op: 'touch', key, ttl: '10000d' };
    const by = String(ledger.issue());
    return { op: 'incr', key, by, idempotency_key: random.chance(0.5) ? by : undefined };
  }

  async #batch(ops: readonly BatchOp[]): Promise<void> {
    const response = await this.#send(`/v1/batch?${QUERY}`, JSON.stringify({ ops }));
    if (response === null) return;
    if (response.status !== 200) return this.#options.failed(`counters: a batch returned ${response.body}`);
    const { results } = JSON.parse(String(response.body)) as { results: OpResult[] };
    for (const [i, op] of ops.entries()) this.#checkResult(op, results[i]!);
  }

  #checkResult(op: BatchOp, { status, value, expires_in: expiresIn, error }: OpResult): void {
    const counter = this.#counters.find(({ key }) => key === op.key)!;
    const amount = op.op === 'incr' ? BigInt(op.by!) : 0n;
    if (status === 504) return;
    if (error?.retryable) return counter.ledger.rejected(amount);
    if (status !== 200 && status !== 404) return this.#options.failed(`counters: ${op.key}: ${error?.detail}`);
    if (op.op === 'touch' && status === 200) counter.touched = true;
    else this.#observe(counter, value, amount);
    if (op.op === 'get' && counter.touched && expiresIn === undefined) {
      this.#options.failed(`counters: ${op.key} has no expiry after a touch`);
    }
  }

  /** Uses a new key each time, so that no delayed write of an earlier round can interfere. */
  async #checkExpiry(): Promise<void> {
    const { random, failed } = this.#options;
    const key = `expiring-counter/${this.#created++}`;
    const dated = { key, expires_at: FAR.expiresAt };
    const creation: Op = random.chance(0.5) ? { op: 'incr', ...dated } : { op: 'put', value: '1', ...dated };
    const incr: Op = { op: 'incr', key };
    const remaining: (number | undefined)[] = [];
    for (const op of [
      creation,
      incr,
      { op: 'put', key, value: '5', ttl: 'keep' },
      incr,
      { op: 'touch', key, ttl: 'none' },
      incr,
    ] satisfies Op[]) {
      // The second key often makes it a transaction across shards.
      const [path, body] = random.chance(0.5)
        ? ['batch', { ops: [op] }]
        : ['txn', { success: [op, { op: 'delete', key: `${key}/other` }] }];
      const response = await this.#send(`/v1/${path}?timeout=1500ms`, JSON.stringify(body));
      const result: OpResult | undefined =
        response?.status === 200 ? JSON.parse(String(response.body)).results[0] : undefined;
      const status = result?.status ?? response?.status ?? 503;
      if (status === 429 || status >= 500) return;
      if (status >= 300) return failed(`counters: ${JSON.stringify(op)} returned ${response?.body}`);
      if (op === incr) remaining.push(result!.expires_in);
    }
    const [first = 0, kept = 0, removed] = remaining;
    if (first > FAR.maxMs || kept > first || kept < FAR.minMs || removed !== undefined) {
      failed(`counters: ${key} has the TTLs ${JSON.stringify(remaining)} after expires_at, ttl=keep and ttl=none`);
    }
  }

  /** Uses a new counter each time, which goes up to its `max` or down to its `min`. */
  async #checkQuota(): Promise<void> {
    const { random, failed } = this.#options;
    const key = `quota/${this.#created++}`;
    const amounts = Array.from({ length: random.int(2, 5) }, (_, i) => 4 ** i);
    const sign = random.pick([1, -1]);
    // The limit is the sum of some amounts, or one less, so that calls often reach it exactly or miss it by one.
    const some = amounts.reduce((sum, amount) => sum + random.pick([0, amount]), 0);
    const limit = Math.max(0, some - random.int(0, 1));
    const bound = sign > 0 ? { max: limit } : { min: -limit };
    // A receipt sorts before or after the counter, so that either key can be the transaction's anchor.
    const receipts = amounts.map((amount) => random.pick([null, `order/${key}/${amount}`, `${key}/${amount}`]));
    const outcomes = await Promise.all(
      amounts.map((amount, i) => this.#takeQuota({ op: 'incr', key, by: sign * amount, ...bound }, receipts[i]!)),
    );
    const success = [key, ...receipts].flatMap((each) => (each === null ? [] : { op: 'get', key: each }));
    const response = await this.#send('/v1/txn?timeout=1500ms', JSON.stringify({ success }));
    if (response?.status !== 200) return;
    const { results } = JSON.parse(String(response.body)) as { results: OpResult[] };
    const calls = amounts.map((amount, i): QuotaCall => {
      const receipt = results.find((result) => result.key === receipts[i]);
      return { amount, outcome: outcomes[i]!, hasReceipt: receipt && receipt.status === 200 };
    });
    const violation = checkQuota(limit, sign * Number(results[0]!.value ?? 0), calls);
    if (violation !== null) failed(`counters: ${key}: ${violation}`);
  }

  /** Sends the increment in a batch, or in a transaction that also puts `receipt`. */
  async #takeQuota(incr: Op & { op: 'incr' }, receipt: string | null): Promise<QuotaCall['outcome']> {
    // Some transactions overshoot first, and take the excess back with the bounded increment.
    const by = Number(incr.by);
    const steps =
      Math.abs(by) % 5 === 1
        ? [
            { op: 'incr', key: incr.key, by: 3 * by },
            { ...incr, by: -2 * by },
          ]
        : [incr];
    const [path, body] =
      receipt === null
        ? ['batch', { ops: [incr] }]
        : ['txn', { success: [...steps, { op: 'put', key: receipt, value: '' }] }];
    const response = await this.#send(`/v1/${path}?timeout=1500ms`, JSON.stringify(body));
    if (response === null) return 'unknown';
    const json = JSON.parse(String(response.body));
    const error: OpResult['error'] = response.status === 200 ? json.results[0].error : json;
    if (error === undefined) return 'applied';
    if (error.code === 'out_of_range' && error.key === incr.key) return 'refused';
    if (error.status === 504) return 'unknown';
    if (!error.retryable) this.#options.failed(`counters: ${incr.key}: ${error.detail}`);
    return 'rejected';
  }

  /** A branch that gets too much must have no effect, and must not disturb the other branch. */
  async #checkReadLimit(): Promise<void> {
    const { random, failed } = this.#options;
    const key = `read-limit/${this.#created++}`;
    const post = (txn: object) => this.#send('/v1/txn?timeout=1500ms', JSON.stringify(txn), `k${this.#created++}`);
    const stored = await post({ success: [{ op: 'put', key: `${key}/value`, value: 'v'.repeat(4_096) }] });
    if (stored?.status !== 200) return;
    const counter = random.pick([`${key}/count`, `{${key}/value}count`]);
    const isRefused = random.chance(0.5);
    const response = await post({
      compare: [{ key: `${key}/value`, exists: isRefused }],
      success: [{ op: 'incr', key: counter, by: 10 }, ...Array(170).fill({ op: 'get', key: `${key}/value` })],
      failure: [{ op: 'incr', key: counter }],
    });
    if (response === null || response.status === 429 || response.status >= 500) return;
    const read = await this.#send(`/v1/kv/${encodeURIComponent(counter)}?${QUERY}`);
    const seen = `${response.status} ${read?.status === 200 ? read.body : 'none'}`;
    if ((read?.status === 200 || read?.status === 404) && seen !== (isRefused ? '413 none' : '200 1'))
      failed(`counters: ${counter}: a transaction with an oversized branch gave ${seen}`);
  }

  async #get(counter: Counter): Promise<void> {
    const response = await this.#send(`/v1/kv/${counter.key}?${QUERY}`);
    if (response?.status === 200) this.#observe(counter, String(response.body));
    if (response?.status === 404) this.#observe(counter, undefined);
  }

  async #list(): Promise<void> {
    const response = await this.#send(`/v1/kv?prefix=${PREFIX}&${QUERY}`);
    if (response?.status !== 200) return;
    const { items, cursor } = JSON.parse(String(response.body)) as { items: OpResult[]; cursor?: string };
    for (const counter of this.#counters) {
      const item = items.find(({ key }) => key === counter.key);
      if (item !== undefined || cursor === undefined) this.#observe(counter, item?.value);
    }
  }

  /** @param value undefined if the key is missing */
  #observe({ key, ledger }: Counter, value: string | undefined, amount = 0n): void {
    const violation = ledger.observed(BigInt(value ?? 0), amount);
    if (violation !== null) this.#options.failed(`counters: ${key} = ${violation} (base 4)`);
  }

  /** Resolves to null if no response arrives. */
  async #send(target: string, body = '', idempotencyKey?: string): Promise<HttpResponse | null> {
    const { http, endpoints, random } = this.#options;
    const response = await http
      .send({
        method: body === '' ? 'GET' : 'POST',
        url: random.pick(endpoints) + target,
        headers: {
          'X-Quorate-Session': this.#sessionToken,
          ...(idempotencyKey && { 'Idempotency-Key': idempotencyKey }),
        },
        body: Buffer.from(body),
        timeoutMs: 2_000,
      })
      .catch(() => null);
    this.#sessionToken = response?.headers['x-quorate-session'] ?? this.#sessionToken;
    return response;
  }
}
