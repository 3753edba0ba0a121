/**
 * Checks a history of appends to logs, and of reads and trims.
 *
 * Every entry has a unique value that names its request, and nothing is trimmed before it has been read. So the history
 * shows the whole of each log, including the entries of requests that got no response.
 */
import { isDeepStrictEqual } from 'node:util';
import {
  type Call,
  type CheckEnvironment,
  type Checker,
  checkErrorCode,
  evidenceOf,
  UPGRADE_REQUIRED,
} from '../calls.ts';

export type Branch = 'success' | 'failure';

export interface Request {
  readonly kind: 'append';
  /** Several calls with one name have the same idempotency key. */
  readonly name: string;
  /** The log of each append in the branch. */
  readonly success: readonly string[];
  readonly failure: readonly string[];
  /** True if a branch that appends also stores its name in a receipt, which is a key that belongs to the request. */
  readonly hasReceipt: boolean;
  /** The position that the first log must have reached for `success`. */
  readonly expected?: number;
  /** The branch that must run, if the comparisons do not depend on other requests. */
  readonly outcome?: Branch;
  /** The error that the request must get, so that it has no effect. */
  readonly refusal?: string;
}

export interface Appended {
  readonly branch: Branch;
  readonly positions: readonly number[];
}

/** A read returns the entries after a position. */
export interface Read {
  readonly kind: 'read';
  readonly log: string;
  readonly after: number;
  /** False if the reader stopped before the end of the log. */
  readonly isComplete: boolean;
}

export type Entries = readonly (readonly [position: number, value: string])[];

export interface FinalState {
  readonly counters: Readonly<Record<string, number>>;
  readonly receipts: readonly (readonly [request: string, branch: string, version: number])[];
}

export type Input = Request | Read | { readonly kind: 'trim' } | { readonly kind: 'final read' };

interface Entry {
  readonly value: string;
  /** The first call that returned the entry or its position. */
  readonly witness: Call;
}

/** The value of the append at `index` in a branch. */
export const entryValue = (request: string, branch: Branch, index: number): string => `${request} ${branch} ${index}`;

export class LogsChecker implements Checker {
  readonly #env: CheckEnvironment;
  readonly #requests = new Map<string, Call<Appended, Request>[]>();
  /** By log and position. */
  readonly #logs = new Map<string, Map<number, Entry>>();
  readonly #places = new Map<string, { readonly log: string; readonly position: number; readonly witness: Call }>();
  /** Calls that show that a position was still unused when they began. */
  readonly #unused: { readonly log: string; readonly position: number; readonly call: Call }[] = [];
  #finalRead: Call<FinalState> | undefined;
  #hasFailed = false;

  constructor(env: CheckEnvironment) {
    this.#env = env;
  }

  /** One wrong position would be reported again by most of the later checks. */
  #fail(violation: string, ...calls: (Call | undefined)[]): void {
    if (!this.#hasFailed) this.#env.fail(violation, evidenceOf(calls));
    this.#hasFailed = true;
  }

  observe(call: Call<unknown, Input>): void {
    const { input, result } = call;
    const refusal = input?.kind === 'append' ? input.refusal : undefined;
    checkErrorCode(this.#env, call, refusal === undefined ? [UPGRADE_REQUIRED] : [UPGRADE_REQUIRED, refusal]);
    if (input?.kind === 'append') this.#observeAppend(call as Call<Appended, Request>, input);
    if (input?.kind === 'read' && result !== undefined) this.#observeRead(call, input, result as Entries);
    if (input?.kind === 'final read') this.#finalRead = call as Call<FinalState>;
  }

  #observeAppend(call: Call<Appended, Request>, request: Request): void {
    const { name } = request;
    const earlier = this.#requests.get(name) ?? [];
    this.#requests.set(name, [...earlier, call]);
    const { result } = call;
    if (result === undefined) return;
    const other = earlier.find((each) => each.result !== undefined && !isDeepStrictEqual(each.result, result));
    if (other)
      this.#fail(`${name} got both ${JSON.stringify(other.result)} and ${JSON.stringify(result)}`, other, call);
    if (request.refusal !== undefined || result.branch !== (request.outcome ?? result.branch))
      this.#fail(`${name} ran its ${result.branch} branch, but must not`, call);
    for (const [i, log] of request[result.branch].entries())
      this.#place(log, result.positions[i]!, entryValue(name, result.branch, i), call);
  }

  #observeRead(call: Call, { log, after, isComplete }: Read, entries: Entries): void {
    for (const [i, [position, value]] of entries.entries()) {
      if (position !== after + i + 1) this.#fail(`log ${log} has ${position} after ${after + i}`, call);
      this.#place(log, position, value, call);
    }
    if (isComplete) this.#unused.push({ log, position: after + entries.length + 1, call });
  }

  #place(log: string, position: number, value: string, witness: Call): void {
    const entries = this.#logs.getOrInsert(log, new Map());
    const entry = entries.getOrInsert(position, { value, witness });
    if (entry.value !== value)
      this.#fail(`position ${position} of log ${log} has both "${entry.value}" and "${value}"`, entry.witness, witness);
    const place = this.#places.getOrInsert(value, { log, position, witness });
    if (place.log !== log || place.position !== position)
      this.#fail(`"${value}" is at both ${place.log} ${place.position} and ${log} ${position}`, place.witness, witness);
  }

  finish(): void {
    const read = this.#finalRead;
    if (read?.result === undefined) throw new Error('invariant: the history has a final read');
    const receipts = new Map(read.result.receipts.map(([name, branch, version]) => [name, { branch, version }]));
    const unexplained = new Set(this.#places.keys());
    for (const [name, calls] of this.#requests)
      for (const value of this.#checkRequest(calls, receipts.get(name))) unexplained.delete(value);
    for (const value of unexplained) this.#fail(`no request has appended "${value}"`, this.#places.get(value)!.witness);
    for (const [log, counter] of Object.entries(read.result.counters)) this.#checkLog(log, counter);
  }

  /** Checks that a request took effect as a whole or not at all. Returns the values of its entries. */
  #checkRequest(
    calls: readonly Call<Appended, Request>[],
    receipt: { readonly branch: string; readonly version: number } | undefined,
  ): string[] {
    const request = calls[0]!.input!;
    const { name, hasReceipt, expected } = request;
    const valuesOf = (branch: Branch): string[] => request[branch].map((_, i) => entryValue(name, branch, i));
    const [branch, other] = (['success', 'failure'] as const).filter(
      (each) => receipt?.branch === each || valuesOf(each).some((value) => this.#places.has(value)),
    );
    if (branch === undefined) return [];
    const places = valuesOf(branch).map((value) => this.#places.get(value));
    const fail = (problem: string): void =>
      this.#fail(`${name} ${problem}`, ...calls, ...places.map((place) => place?.witness), this.#finalRead);
    const reported = calls.find(({ result }) => result !== undefined)?.result?.branch ?? request.outcome ?? branch;
    if (other !== undefined || branch !== reported) fail('has the effects of the wrong branch');
    if (request.refusal !== undefined || calls.every(({ outcome }) => outcome === 'rejected'))
      fail('was rejected, but applied');
    if (places.includes(undefined) || (hasReceipt && receipt === undefined)) fail('was applied only in part');
    if (receipt !== undefined && receipt.version !== 1) fail(`was applied ${receipt.version} times`);
    if (branch === 'success' && expected !== undefined && places[0]?.position !== expected + 1)
      fail(`expected the log at ${expected}, but got position ${places[0]?.position}`);
    const call = calls.reduce((first, each) => (each.callMs < first.callMs ? each : first));
    for (const [i, place] of places.entries()) {
      if (place === undefined) continue;
      const { log, position } = place;
      const previous = places.slice(0, i).findLast((each) => each?.log === log);
      if (log !== request[branch][i]) fail(`has an entry in the wrong log ${log}`);
      if (previous && position !== previous.position + 1) fail(`got position ${position} after ${previous.position}`);
      this.#unused.push({ log, position, call });
    }
    return valuesOf(branch);
  }

  /** Checks that a log has no gap, ends at its counter, and agrees with the order of the calls in time. */
  #checkLog(log: string, counter: number): void {
    const entries = this.#logs.get(log) ?? new Map<number, Entry>();
    const last = entries.keys().reduce((a, b) => Math.max(a, b), 0);
    if (last !== counter) {
      const violation = `the counter of log ${log} is ${counter}, but its last entry is ${last}`;
      this.#fail(violation, entries.get(last)?.witness, this.#finalRead);
    }
    /** By position, the first call to return that position or a higher one. */
    const firstSeen = new Map<number, Call>();
    for (let position = last; position >= 1; position--) {
      const [own, higher] = [entries.get(position)?.witness, firstSeen.get(position + 1)];
      if (own === undefined) return this.#fail(`log ${log} has no entry ${position}`, higher, this.#finalRead);
      firstSeen.set(position, higher && higher.returnMs < own.returnMs ? higher : own);
    }
    for (const { position, call } of this.#unused.filter((each) => each.log === log)) {
      const seen = firstSeen.get(position);
      if (seen && seen.returnMs < call.callMs)
        this.#fail(`log ${log} had reached ${position} before the call of ${call.name}, which missed that`, seen, call);
    }
  }
}
