/**
 * Checks linearizability key by key and explains violations. Prefixes of a linearizable history are linearizable, so
 * bisection finds the shortest failing prefix.
 */
import { assertHistory, describeOperation, type Operation } from './history.ts';
import { type Model, type Prepared, plainTasks } from './model.ts';
import { type Blocked, type PartialOrder, type SearchResult, WglSearch } from './wgl-search.ts';

export interface CheckOptions {
  /** Limit on model steps per key and prefix, beyond which the key is `too_large`. Default 2 million. */
  readonly maxSteps?: number;
}

export interface Violation {
  readonly key: string;
  /** The shortest failing prefix, in call order. Operations that returned later are open. */
  readonly prefix: readonly Operation[];
  /** The operations whose return ends the prefix. */
  readonly culprits: readonly Operation[];
  /** False if a shorter prefix hit the step limit. */
  readonly shortest: boolean;
  /** A contradiction found without searching, or null. */
  readonly reason: string | null;
  /** Null if `reason` is set. */
  readonly longest: PartialOrder | null;
  /** Human-readable report. */
  readonly message: string;
}

export type CheckResult =
  | { readonly ok: true; readonly keys: number; readonly operations: number; readonly steps: number }
  | { readonly ok: false; readonly kind: 'violation'; readonly violation: Violation }
  /** These keys hit `maxSteps` and are undecided. All others are linearizable. */
  | { readonly ok: false; readonly kind: 'too_large'; readonly tooLarge: readonly string[]; readonly message: string };

interface Contradiction {
  readonly kind: 'contradiction';
  readonly reason: string;
  readonly operations: readonly Operation[];
  readonly steps: number;
}

type KeyResult = SearchResult | Contradiction;
type Failure = Exclude<KeyResult, { readonly kind: 'linearizable' | 'too_large' }>;

const MAX_STEPS = 2_000_000;

export function checkLinearizable<State>(
  model: Model<State>,
  history: readonly Operation[],
  options: CheckOptions = {},
): CheckResult {
  assertHistory(history);
  const maxSteps = options.maxSteps ?? MAX_STEPS;
  const tooLarge: string[] = [];
  const keys = groupByKey(history);
  let steps = 0;
  for (const [key, operations] of keys) {
    const result = checkKey(model, operations, maxSteps);
    steps += result.steps;
    if (result.kind === 'linearizable') continue;
    if (result.kind === 'too_large') tooLarge.push(key);
    else return { ok: false, kind: 'violation', violation: explain(model, key, operations, result, maxSteps) };
  }
  if (tooLarge.length === 0) return { ok: true, keys: keys.size, operations: history.length, steps };
  const message = `not decided within ${maxSteps} steps: ${tooLarge.map((key) => `key ${key}`).join(', ')}`;
  return { ok: false, kind: 'too_large', tooLarge, message };
}

/** Groups the non-failed operations by key. Keys are sorted, and operations are in call order. */
export function groupByKey(history: readonly Operation[]): Map<string, Operation[]> {
  const candidates = history.filter(({ outcome }) => outcome.kind !== 'failed');
  const keys = Map.groupBy(candidates, ({ key }) => key);
  for (const operations of keys.values()) operations.sort((a, b) => a.call - b.call || a.id - b.id);
  return new Map([...keys].sort(([a], [b]) => (a < b ? -1 : 1)));
}

function checkKey<State>(model: Model<State>, operations: readonly Operation[], maxSteps: number): KeyResult {
  const prepared: Prepared<State> = model.prepare?.(operations) ?? {
    ok: true,
    init: model.init(),
    tasks: plainTasks(operations),
  };
  if (!prepared.ok) return { kind: 'contradiction', ...prepared, steps: 0 };
  return new WglSearch(model, prepared.tasks, maxSteps).run(prepared.init);
}

/** Returns the history as of time `end`. */
function prefixUntil(operations: readonly Operation[], end: number): Operation[] {
  return operations
    .filter(({ call }) => call <= end)
    .map((operation) =>
      operation.return !== null && operation.return > end
        ? { ...operation, return: null, outcome: { kind: 'unknown', reason: 'not yet returned' } }
        : operation,
    );
}

function explain<State>(
  model: Model<State>,
  key: string,
  operations: readonly Operation[],
  whole: Failure,
  maxSteps: number,
): Violation {
  const returns = operations.flatMap(({ return: end }) => (end === null ? [] : [end])).sort((a, b) => a - b);
  let shortest = true;
  let failure = whole;
  let low = 0;
  let high = returns.length - 1;
  // Operations called after the last return cannot have been observed.
  let prefix = prefixUntil(operations, returns[high]!);
  while (low < high) {
    const middle = (low + high) >> 1;
    const candidate = prefixUntil(operations, returns[middle]!);
    const result = checkKey(model, candidate, maxSteps);
    if (result.kind === 'violation' || result.kind === 'contradiction') {
      high = middle;
      failure = result;
      prefix = candidate;
    } else {
      low = middle + 1;
      shortest &&= result.kind !== 'too_large';
    }
  }
  const culprits = prefix.filter(({ return: end }) => end === returns[high]);
  const found = { key, prefix, culprits, shortest };
  const head = headLines(model.name, found);
  if (failure.kind === 'contradiction') {
    const message = [...head, ...contradictionLines(failure)].join('\n');
    return { ...found, reason: failure.reason, longest: null, message };
  }
  const longest = asRecorded(failure.longest, prefix);
  return { ...found, reason: null, longest, message: [...head, ...orderLines(longest)].join('\n') };
}

/** Replaces the operations rewritten by `prepare` with the recorded ones, for reporting. */
function asRecorded({ order, state, blocked }: PartialOrder, prefix: readonly Operation[]): PartialOrder {
  const recorded = new Map(prefix.map((operation) => [operation.id, operation]));
  const original = (operation: Operation): Operation => recorded.get(operation.id) ?? operation;
  return {
    order: order.map(original),
    state,
    blocked: blocked.map(({ operation, because, other }) => ({
      operation: original(operation),
      because,
      other: other === null ? null : original(other),
    })),
  };
}

const MAX_SHOWN_OPERATIONS = 12;

function headLines(
  model: string,
  { key, prefix, culprits, shortest }: Pick<Violation, 'key' | 'prefix' | 'culprits' | 'shortest'>,
): string[] {
  return [
    `key ${key} is not linearizable as a ${model}:`,
    ...culprits.map((operation) => `  ${describeOperation(operation)}`),
    `cannot be explained by the ${prefix.length} operations of the key called until then${shortest ? '' : ' (perhaps fewer do)'}.`,
  ];
}

function contradictionLines({ reason, operations }: Contradiction): string[] {
  return [`${reason}:`, ...operations.map((operation) => `  ${describeOperation(operation)}`)];
}

function orderLines({ order, state, blocked }: PartialOrder): string[] {
  const left = order.length - MAX_SHOWN_OPERATIONS;
  return [
    order.length === 0 ? 'No operation can come first:' : `The longest order that fits (${order.length} operations):`,
    ...(left > 0 ? [`  … ${left} more`] : []),
    ...order.slice(-MAX_SHOWN_OPERATIONS).map((operation) => `  ${describeOperation(operation)}`),
    `leaves ${state}; then none of these can come next:`,
    ...blocked.map((each) => `  ${describeOperation(each.operation)}\n    ${describeBlocked(each)}`),
  ];
}

function describeBlocked({ because, other }: Blocked): string {
  const named = other === null ? '' : describeOperation(other);
  switch (because) {
    case 'state':
      return 'is invalid in that state';
    case 'order':
      return `must come after ${named}`;
    case 'seen':
      return `would overwrite the value read by ${named}`;
    case 'later':
      return 'is valid, but every continuation fails';
  }
}
