/**
 * Checks a history of appends to logs, and of reads, deletions, overwrites and consumers.
 *
 * Every entry has a unique value that names its request. So the history shows the whole of each log, including the
 * entries of requests that got no response, unless such an entry was deleted before it was read.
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
import { Removals } from './removals.ts';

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
  /** A list passes over deleted entries, which a reader must report. */
  readonly isList?: boolean;
}

/** A last value of null stands for `log_truncated`: the entries up to that position are gone. */
export type Entries = readonly (readonly [position: number, value: string | null])[];

export interface Deletion {
  readonly kind: 'delete';
  readonly log: string;
  /** Null if it deletes all entries. */
  readonly before: number | null;
  /** A position that the log had reached when the call began. */
  readonly last: number;
}

/** `held`: a plain trim has stopped at a consumer. */
export type DeletionEnd = 'complete' | 'held' | 'counter deleted';

/** For each entry, the consumer adds 1 to `count` and the entry's position to `sum`. */
export interface Consumed {
  /** What the handler was called with, including repeats. */
  readonly entries: readonly (readonly [position: number, value: string])[];
  readonly position: number;
  readonly count: number;
  readonly sum: number;
}

export interface FinalState {
  readonly counters: Readonly<Record<string, number>>;
  readonly receipts: readonly (readonly [request: string, branch: string, version: number])[];
}

export type Input =
  | Request
  | Read
  | Deletion
  | { readonly kind: 'overwrite'; readonly name: string }
  | { readonly kind: 'consume'; readonly log: string }
  /** Starts a consumer without effects, whose entries and position may be deleted at any time. */
  | { readonly kind: 'join' }
  | { readonly kind: 'final read' };

/** The appends to a log whose entries no call has shown. */
interface Unseen {
  /** Those of requests that have other effects. */
  certain: number;
  /** Those of requests with an unknown outcome and no visible effect. */
  possible: number;
}

interface Entry {
  readonly value: string;
  /** The first call that returned the entry or its position. */
  readonly witness: Call;
}

/** The value of the append at `index` in a branch. */
export const entryValue = (request: string, branch: Branch, index: number): string => `${request} ${branch} ${index}`;

/** Returns the errors that a call may get besides those that faults explain. */
function allowedCodes(input: Input | undefined): string[] {
  if (input?.kind === 'append') return input.refusal === undefined ? [] : [input.refusal];
  if (input?.kind === 'overwrite') return ['log_protected'];
  return input?.kind === 'join' ? ['log_truncated', 'key_not_found'] : [];
}

export class LogsChecker implements Checker {
  readonly #env: CheckEnvironment;
  readonly #requests = new Map<string, Call<Appended, Request>[]>();
  /** By log and position. */
  readonly #logs = new Map<string, Map<number, Entry>>();
  readonly #places = new Map<string, { readonly log: string; readonly position: number; readonly witness: Call }>();
  /** Calls that show that a position was still unused when they began, or for a list, that it was unused or deleted. */
  readonly #unused: { readonly log: string; readonly position: number; readonly call: Call; isList?: boolean }[] = [];
  readonly #removals = new Map<string, Removals>();
  readonly #overwrites = new Map<string, Call>();
  readonly #unseen = new Map<string, Unseen>();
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
    if (input?.kind === 'consume' && call.code === 'log_truncated')
      this.#fail(`log ${input.log} lacks entries that its consumer has yet to process`, call);
    else checkErrorCode(this.#env, call, [UPGRADE_REQUIRED, ...allowedCodes(input)]);
    if (input?.kind === 'append') this.#observeAppend(call as Call<Appended, Request>, input);
    if (input?.kind === 'read' && result !== undefined) this.#observeRead(call, input, result as Entries);
    if (input?.kind === 'delete') this.#observeDeletion(call as Call<DeletionEnd>, input);
    if (input?.kind === 'consume' && result !== undefined) this.#observeConsumer(call, input.log, result as Consumed);
    if (input?.kind === 'overwrite') this.#overwrites.set(input.name, call);
    if (input?.kind === 'overwrite' && call.outcome === 'committed') this.#fail(`${call.name} was not refused`, call);
    if (input?.kind === 'final read') this.#finalRead = call as Call<FinalState>;
  }

  #removalsOf(log: string): Removals {
    return this.#removals.getOrInsertComputed(log, () => new Removals());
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

  #observeRead(call: Call, { log, after, isComplete, isList = false }: Read, entries: Entries): void {
    const removals = this.#removalsOf(log);
    let previous = after;
    for (const [position, value] of entries) {
      const mayJump = isList || value === null;
      if (mayJump ? position <= previous : position !== previous + 1)
        this.#fail(`log ${log} has ${position} after ${previous}`, call);
      removals.addGone(previous + 1, value === null ? position : position - 1, call);
      if (value === null) return;
      const removal = removals.gone.get(position);
      if (removal && removal.returnMs < call.callMs)
        this.#fail(`log ${log} has entry ${position}, although it was gone after ${removal.name}`, removal, call);
      this.#place(log, position, value, call);
      previous = position;
    }
    if (isComplete) this.#unused.push({ log, position: previous + 1, call, isList });
  }

  #observeDeletion(call: Call<DeletionEnd>, { log, before, last }: Deletion): void {
    const removals = this.#removalsOf(log);
    removals.addDeletion(before, call);
    if (call.result === 'complete') removals.addGone(1, before === null ? last : Math.min(last, before - 1), call);
    if (call.result === 'counter deleted') this.#fail(`${call.name} has left no counter`, call);
  }

  #observeConsumer(call: Call, log: string, { entries, position, count, sum }: Consumed): void {
    for (const [at, value] of entries) this.#place(log, at, value, call);
    const consumer = `the consumer of log ${log} is at ${position}`;
    if (count !== position) this.#fail(`${consumer}, but has had ${count} effects`, call);
    // A skipped entry and a repeated one would cancel out in the count.
    if (sum !== (position * (position + 1)) / 2) this.#fail(`${consumer}, but has processed other entries`, call);
    this.#unused.push({ log, position: position + 1, call });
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
    for (const [name, call] of this.#overwrites)
      if (receipts.has(name)) this.#fail(`${call.name} was applied in part`, call, read);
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
    if (branch === undefined) {
      if (request.refusal === undefined && calls.some(({ outcome }) => outcome === 'unknown'))
        for (const log of [...request.success, ...request.failure]) this.#unseenOf(log).possible++;
      return [];
    }
    const places = valuesOf(branch).map((value) => this.#places.get(value));
    const fail = (problem: string): void =>
      this.#fail(`${name} ${problem}`, ...calls, ...places.map((place) => place?.witness), this.#finalRead);
    const reported = calls.find(({ result }) => result !== undefined)?.result?.branch ?? request.outcome ?? branch;
    if (other !== undefined || branch !== reported) fail('has the effects of the wrong branch');
    if (request.refusal !== undefined || calls.every(({ outcome }) => outcome === 'rejected'))
      fail('was rejected, but applied');
    const unseen = request[branch].filter((_, i) => places[i] === undefined);
    for (const log of unseen) this.#unseenOf(log).certain++;
    if (unseen.some((log) => !this.#mayHide(log)) || (hasReceipt && receipt === undefined))
      fail('was applied only in part');
    if (receipt !== undefined && receipt.version !== 1) fail(`was applied ${receipt.version} times`);
    if (branch === 'success' && expected !== undefined && places[0] && places[0].position !== expected + 1)
      fail(`expected the log at ${expected}, but got position ${places[0].position}`);
    const call = calls.reduce((first, each) => (each.callMs < first.callMs ? each : first));
    for (const [i, place] of places.entries()) {
      if (place === undefined) continue;
      const { log, position } = place;
      const previous = places[request[branch].slice(0, i).lastIndexOf(log)];
      if (log !== request[branch][i]) fail(`has an entry in the wrong log ${log}`);
      if (previous && position !== previous.position + 1) fail(`got position ${position} after ${previous.position}`);
      this.#unused.push({ log, position, call });
    }
    return valuesOf(branch);
  }

  #unseenOf(log: string): Unseen {
    return this.#unseen.getOrInsert(log, { certain: 0, possible: 0 });
  }

  /** True if the log has positions whose entries no call has shown. `#checkLog` requires a deletion for each. */
  #mayHide(log: string): boolean {
    return (this.#logs.get(log)?.size ?? 0) < (this.#finalRead!.result!.counters[log] ?? 0);
  }

  /** Checks that a log has no gap, ends at its counter, and agrees with the order of the calls in time. */
  #checkLog(log: string, counter: number): void {
    const entries = this.#logs.get(log) ?? new Map<number, Entry>();
    const removals = this.#removalsOf(log);
    const isDeletable = removals.deletable(counter);
    const last = entries.keys().reduce((a, b) => Math.max(a, b), 0);
    if (last > counter || (last < counter && !isDeletable(counter))) {
      const violation = `the counter of log ${log} is ${counter}, but its last entry is ${last}`;
      return this.#fail(violation, entries.get(last)?.witness, this.#finalRead);
    }
    /** By position, the first call to return that position or a higher one. */
    const firstSeen = new Map<number, Call | undefined>();
    for (let position = last; position >= 1; position--) {
      const [own, higher] = [entries.get(position)?.witness, firstSeen.get(position + 1)];
      if (own === undefined && !isDeletable(position))
        return this.#fail(`log ${log} has no entry ${position}`, higher, this.#finalRead);
      firstSeen.set(position, own === undefined || (higher && higher.returnMs < own.returnMs) ? higher : own);
    }
    const [hidden, { certain, possible }] = [counter - entries.size, this.#unseenOf(log)];
    if (hidden < certain || hidden > certain + possible) {
      const appends = `${certain} to ${certain + possible} appends`;
      this.#fail(`log ${log} has ${hidden} positions that no call has shown, for ${appends}`, this.#finalRead);
    }
    for (const [position, call] of removals.gone)
      if (!isDeletable(position, call.returnMs))
        this.#fail(`log ${log} has lost entry ${position} without a deletion`, entries.get(position)?.witness, call);
    for (const { position, call, isList } of this.#unused.filter((each) => each.log === log)) {
      const seen = firstSeen.get(position);
      if (seen && seen.returnMs < call.callMs && !(isList && isDeletable(position, call.returnMs)))
        this.#fail(`log ${log} had reached ${position} before the call of ${call.name}, which missed that`, seen, call);
    }
  }
}
