/**
 * Checks a history of transactions that all name one counter.
 *
 * Every branch that writes also creates a receipt, which is a key that belongs to the request. All writes of a branch
 * get one revision, so the receipts at the end show which requests took effect, and the order of all increments, even
 * of those that got no response. Every response must fit that order.
 */
import { isDeepStrictEqual } from 'node:util';
import type { Call } from '../calls.ts';

/** A key's number and revision. Both are 0 if the key is missing. */
export interface State {
  readonly value: number;
  readonly revision: number;
}

export const MISSING: State = { value: 0, revision: 0 };

export type Comparison = { readonly revision: number } | { readonly value: number } | { readonly exists: boolean };

/**
 * - `increment` adds 1 to the counter, and -1 to the receipt.
 * - `note` adds 0 to the receipt, and does not name the counter.
 * - `read` only reads the counter.
 * - `fail` is an increment together with an operation that fails.
 */
export type Branch = 'increment' | 'note' | 'read' | 'empty' | 'fail';

export interface Result {
  readonly succeeded: boolean;
  /** What a `read` found, or an `increment` left. */
  readonly counter?: State;
  readonly receipt?: State;
}

export interface Request {
  /** The key of the receipt. */
  readonly name: string;
  readonly comparison: Comparison | null;
  /** The two branches differ, so that a receipt identifies the branch that ran. */
  readonly success: Branch;
  readonly failure: Branch;
  /** Several calls have the same idempotency key. */
  readonly calls: Call<Result>[];
}

export interface FinalState {
  /** The call that has read this state. */
  readonly read: Call;
  readonly counter: State;
  readonly receipts: ReadonlyMap<string, State & { readonly version: number }>;
}

/** A request that has a place in the serial order. */
interface Executed {
  readonly request: Request;
  readonly succeeded: boolean;
  readonly increments: boolean;
  /** The counter's value before the request, if a response or the receipt shows it. */
  readonly before: number | undefined;
  readonly callMs: number;
  /** The time of the first result, or infinity. */
  readonly returnMs: number;
}

class Anomaly extends Error {
  /** The calls that contradict each other. */
  readonly calls: readonly Call[];

  constructor(message: string, calls: readonly Call[]) {
    super(message);
    this.calls = calls;
  }
}

const show = JSON.stringify;

/** Returns the first anomaly, or null. */
export function checkBusyKey(requests: readonly Request[], { read, counter, receipts }: FinalState): Anomaly | null {
  const callsOf = (isWanted: (name: string) => boolean): Call[] => [
    read,
    ...requests.filter(({ name }) => isWanted(name)).flatMap(({ calls }) => calls),
  ];
  const callsAt = (revision: number | undefined) => callsOf((name) => receipts.get(name)?.revision === revision);
  for (const [name, { version }] of receipts)
    if (version !== 1)
      return new Anomaly(
        `${name} was applied ${version} times`,
        callsOf((other) => other === name),
      );
  const increments = [...receipts.values()].filter(({ value }) => value === -1);
  // By the counter's value.
  const revisions = [0, ...increments.map(({ revision }) => revision).sort((a, b) => a - b)];
  const repeated = revisions.find((revision, i) => revision === revisions[i + 1]);
  if (repeated !== undefined) return new Anomaly(`two increments have the revision ${repeated}`, callsAt(repeated));
  const expected = { value: increments.length, revision: revisions.at(-1) };
  if (!isDeepStrictEqual(counter, expected)) {
    const message = `the counter is ${show(counter)}, but the receipts add up to ${show(expected)}`;
    return new Anomaly(message, callsAt(expected.revision));
  }
  const values = new Map(revisions.map((revision, value) => [revision, value]));
  try {
    const executed = requests.flatMap(
      (request) => executionOf(request, receipts.get(request.name), values, read) ?? [],
    );
    checkOrder(executed, revisions);
    return null;
  } catch (error) {
    if (error instanceof Anomaly) return error;
    throw error;
  }
}

/**
 * Checks that a request's responses and receipt agree. Returns null if it has neither a result nor a receipt.
 * @param values the counter's value at each of its revisions, in ascending order
 */
function executionOf(
  request: Request,
  receipt: State | undefined,
  values: ReadonlyMap<number, number>,
  finalRead: Call,
): Executed | null {
  const { name, calls, success, failure } = request;
  const anomaly = (message: string) => new Anomaly(message, [...calls, finalRead]);
  const answered = calls.filter(({ outcome }) => outcome === 'committed');
  const result = answered[0]?.result;
  if (result === undefined && receipt === undefined) return null;
  if (success === 'fail') throw anomaly(`${name} has an operation that fails, but was applied`);
  if (calls.every(({ outcome }) => outcome === 'rejected')) throw anomaly(`${name} was rejected, but applied`);
  const other = answered.find((call) => !isDeepStrictEqual(call.result, result));
  if (other) throw new Anomaly(`${name} got both ${show(result)} and ${show(other.result)}`, [answered[0]!, other]);
  if (result && (result.receipt?.revision !== receipt?.revision || result.receipt?.value !== receipt?.value))
    throw anomaly(`${name} got ${show(result)}, but its receipt is ${show(receipt) ?? 'missing'}`);

  const increments = receipt?.value === -1;
  const succeeded = result?.succeeded ?? success === (increments ? 'increment' : 'note');
  if (increments !== ((succeeded ? success : failure) === 'increment'))
    throw anomaly(`${name} has the receipt of another branch`);
  const seen = result?.counter;
  if (seen && (values.get(seen.revision) !== seen.value || (increments && seen.revision !== receipt.revision)))
    throw anomaly(`${name} got ${show(result)}, but that value had the revision ${[...values.keys()][seen.value]}`);
  return {
    request,
    succeeded,
    increments,
    before: increments ? (seen?.value ?? values.get(receipt.revision)!) - 1 : seen?.value,
    callMs: Math.min(...calls.map(({ callMs }) => callMs)),
    returnMs: Math.min(...answered.map(({ returnMs }) => returnMs)),
  };
}

function holds(comparison: Comparison | null, { value, revision }: State): boolean {
  if (comparison === null) return true;
  if ('exists' in comparison) return comparison.exists === value > 0;
  return 'value' in comparison ? value > 0 && value === comparison.value : revision === comparison.revision;
}

/**
 * Gives each request the lowest value of the counter that explains its result and is not below what had been returned
 * before its call. The lowest value leaves the most room for later requests, so this finds an order if there is one.
 */
function checkOrder(executed: readonly Executed[], revisions: readonly number[]): void {
  let returned: { value: number; by?: Request } = { value: 0 };
  let open: { value: number; by: Request; returnMs: number }[] = [];
  for (const execution of executed.toSorted((a, b) => a.callMs - b.callMs)) {
    const { request, succeeded, increments, before, callMs, returnMs } = execution;
    const { name, comparison } = request;
    for (const earlier of open) if (earlier.returnMs < callMs && earlier.value > returned.value) returned = earlier;
    open = open.filter(({ value }) => value > returned.value);
    const anomaly = (message: string) => new Anomaly(message, [...(returned.by?.calls ?? []), ...request.calls]);
    let value = before ?? returned.value;
    if (value < returned.value)
      throw anomaly(
        `${name} found the counter at ${value}, but it was ${returned.value} after ${returned.by?.name ?? 'the start'}`,
      );
    const [lowest, highest] = [value, before ?? revisions.length - 1];
    while (value <= highest && holds(comparison, { value, revision: revisions[value]! }) !== succeeded) value++;
    if (value > highest)
      throw anomaly(`${name} found ${show(comparison)} ${succeeded}, with the counter at ${lowest} to ${highest}`);
    open.push({ value: value + Number(increments), by: request, returnMs });
  }
}
