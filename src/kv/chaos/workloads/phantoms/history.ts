/**
 * Checks that one round of operations on ranges is strictly serializable.
 *
 * A comparison of a range does not show which keys it found, so the order of the operations cannot be derived from their
 * results, as `serializability.ts` does. A round has so few operations that all orders can be tried instead.
 */
import type { Call } from '../calls.ts';

/** Keys have short names here, and a range is the list of the round's keys that lie in it. */
export type Keys = readonly string[];

export type Test =
  | { readonly keys: Keys; readonly exists: boolean }
  | {
      /** The `id` of the list or count that returned the fingerprint. */
      readonly unchangedSince: string;
      /** The keys that the fingerprint is known to cover. */
      readonly keys: Keys;
      /** Also those that it may cover, because a short page can end anywhere after its last key. */
      readonly possibleKeys: Keys;
    };

export interface Write {
  readonly key: string;
  /** A put stores the operation's `id`. */
  readonly action: 'put' | 'put with ttl' | 'delete';
}

/** Any request. A single write has only a `success` branch, and a list has only a result. */
export interface Operation {
  readonly kind: 'operation';
  readonly round: number;
  readonly id: string;
  readonly tests?: readonly Test[];
  readonly success?: readonly Write[];
  readonly failure?: readonly Write[];
  readonly returnsFingerprint?: boolean;
}

/** What an operation found, before its own writes. */
export interface Result {
  readonly succeeded?: boolean;
  /** Null stands for a missing key, and true for a key that was listed without its value. */
  readonly values?: Readonly<Record<string, string | true | null>>;
  readonly counted?: { readonly keys: Keys; readonly count: number };
}

type Values = Readonly<Record<string, string | undefined>>;

interface State {
  readonly values: Values;
  /** The values at the time of each fingerprint. They are unique, so equal values mean equal revisions. */
  readonly fingerprints: Readonly<Record<string, Values>>;
}

interface Step {
  readonly callMs: number;
  /** Infinity if the step may take effect at any later time, or never. */
  readonly returnMs: number;
  /** Returns the states that can follow. There are none if the step's result does not fit `state`. */
  apply(state: State): State[];
}

const countIn = (values: Values, keys: Keys): number => keys.filter((key) => values[key] !== undefined).length;

function mayEvaluateTo(outcome: boolean, test: Test, { values, fingerprints }: State): boolean {
  if ('exists' in test) return (countIn(values, test.keys) > 0 === test.exists) === outcome;
  const isUnchanged = (key: string): boolean => values[key] === fingerprints[test.unchangedSince]?.[key];
  return outcome ? test.keys.every(isUnchanged) : !test.possibleKeys.every(isUnchanged);
}

function fits({ values: found = {}, counted }: Result, values: Values): boolean {
  if (counted && countIn(values, counted.keys) !== counted.count) return false;
  return Object.entries(found).every(([key, value]) =>
    value === true ? values[key] !== undefined : value === (values[key] ?? null),
  );
}

function apply(operation: Operation, result: Result, state: State): State[] {
  if (!fits(result, state.values)) return [];
  const { id, tests = [], success = [], failure = [], returnsFingerprint } = operation;
  const fingerprints = returnsFingerprint ? { ...state.fingerprints, [id]: state.values } : state.fingerprints;
  const branches: (readonly Write[])[] = [];
  if (result.succeeded !== false && tests.every((test) => mayEvaluateTo(true, test, state))) branches.push(success);
  if (result.succeeded !== true && tests.some((test) => mayEvaluateTo(false, test, state))) branches.push(failure);
  return branches.map((writes) => {
    const values = { ...state.values };
    for (const { key, action } of writes) values[key] = action === 'delete' ? undefined : id;
    return { values, fingerprints };
  });
}

const writesOf = ({ input }: Call<Result, Operation>): Write[] => [
  ...(input!.success ?? []),
  ...(input!.failure ?? []),
];

/** Returns the steps of a call: the call itself, and the expiry of each key that it gives a TTL. */
function stepsOf(call: Call<Result, Operation>, result: Result): Step[] {
  const { input, outcome, callMs } = call;
  const expiries = writesOf(call)
    .filter(({ action }) => action === 'put with ttl')
    .map(({ key }) => ({
      callMs,
      returnMs: Number.POSITIVE_INFINITY,
      apply: (state: State): State[] =>
        state.values[key] === input!.id ? [{ ...state, values: { ...state.values, [key]: undefined } }] : [],
    }));
  const returnMs = outcome === 'committed' ? call.returnMs : Number.POSITIVE_INFINITY;
  return [{ callMs, returnMs, apply: (state) => apply(input!, result, state) }, ...expiries];
}

/** The search of Wing and Gong: tries each step that no remaining step has returned before. */
function hasOrder(steps: readonly Step[], keys: Keys): boolean {
  const visited = new Set<string>();
  const nameOf = (values: Values): string => keys.map((key) => values[key]).join();
  function search(remaining: readonly number[], state: State): boolean {
    const firstReturnMs = Math.min(...remaining.map((i) => steps[i]!.returnMs));
    if (firstReturnMs === Number.POSITIVE_INFINITY) return true;
    const fingerprints = Object.entries(state.fingerprints).map(([id, values]) => `${id}=${nameOf(values)}`);
    const name = `${remaining} ${nameOf(state.values)} ${fingerprints.sort().join(' ')}`;
    if (visited.has(name)) return false;
    visited.add(name);
    return remaining.some((i) => {
      if (steps[i]!.callMs > firstReturnMs) return false;
      const others = remaining.filter((other) => other !== i);
      return steps[i]!.apply(state).some((next) => search(others, next));
    });
  }
  return search([...steps.keys()], { values: {}, fingerprints: {} });
}

/** Returns null if some order explains a round. Otherwise returns the calls whose results conflict, and then the writes. */
export function checkRound(calls: readonly Call<Result, Operation>[]): Call[] | null {
  const possible = calls.filter(
    (call) => call.outcome === 'committed' || (call.outcome === 'unknown' && writesOf(call).length > 0),
  );
  const keys = [...new Set(possible.flatMap(writesOf).map(({ key }) => key))];
  /** Ignores the results of all calls except `checked`. */
  const isExplained = (checked: readonly Call[]): boolean =>
    hasOrder(
      possible.flatMap((call) => stepsOf(call, (checked.includes(call) && call.result) || {})),
      keys,
    );
  if (isExplained(possible)) return null;
  let conflicting = possible;
  for (const call of possible.toReversed()) {
    const others = conflicting.filter((other) => other !== call);
    if (!isExplained(others)) conflicting = others;
  }
  const lastMs = Math.max(...conflicting.map(({ returnMs }) => returnMs));
  const writers = possible.filter((call) => call.callMs <= lastMs && writesOf(call).length > 0);
  return [...new Set([...conflicting, ...writers])];
}
