/**
 * Client operation histories and their recorder. An operation without a response is open: it may take effect at any
 * time after its call, or never.
 *
 * Times use any monotonic unit. An operation precedes another only if it returned strictly before the other's call.
 */

export type OperationKind = 'put' | 'get' | 'delete' | 'append' | 'add';

/** Precondition of a put or delete. */
export type Condition =
  | { readonly kind: 'none' }
  | { readonly kind: 'exists' }
  | { readonly kind: 'absent' }
  | { readonly kind: 'revision'; readonly revision: number };

/** Result of an operation. Omitted fields are not checked. */
export type Outcome =
  /** `value` is the key's value after an append or add, if known. */
  | {
      readonly kind: 'stored';
      readonly revision?: number;
      readonly version?: number;
      readonly created?: boolean;
      readonly value?: string;
    }
  | { readonly kind: 'deleted'; readonly revision?: number }
  | { readonly kind: 'found'; readonly value: string; readonly revision?: number; readonly version?: number }
  | { readonly kind: 'missing' }
  /** `revision` is the key's current revision, or null if the key did not exist. */
  | { readonly kind: 'precondition_failed'; readonly revision?: number | null }
  /** Definitely not applied. Kept for reports and ignored by the checkers. */
  | { readonly kind: 'failed'; readonly reason: string }
  /** In flight, timed out or disconnected. */
  | { readonly kind: 'unknown'; readonly reason: string };

export type Answer = Exclude<Outcome, { readonly kind: 'failed' | 'unknown' }>;

export interface Invocation {
  readonly client: string;
  readonly kind: OperationKind;
  readonly key: string;
  /** Operand of put, append or add (decimal). A digest can replace a long value. */
  readonly value?: string;
  readonly condition?: Condition;
  /** Operations with the same key and idempotency key are attempts at one write. */
  readonly idempotencyKey?: string;
}

export interface Operation {
  /** Unique in its history. */
  readonly id: number;
  readonly client: string;
  readonly kind: OperationKind;
  readonly key: string;
  /** Null for get and delete. */
  readonly value: string | null;
  readonly condition: Condition;
  readonly idempotencyKey: string | null;
  readonly call: number;
  /** Null if and only if the outcome is unknown. */
  readonly return: number | null;
  readonly outcome: Outcome;
  /** The node that responded, if it is known. Only reports use it. */
  readonly node?: string;
}

/** A violation, with the few operations that show it. */
export interface Contradiction {
  readonly message: string;
  readonly evidence: readonly Operation[];
}

const NO_CONDITION: Condition = { kind: 'none' };
const OPEN: Outcome = { kind: 'unknown', reason: 'open' };

/** Records operations in one process. Event times increase strictly, which preserves order if the clock stalls. */
export class HistoryRecorder {
  readonly #now: (() => number) | null;
  readonly #operations: Operation[] = [];
  #lastThousandths = 0;

  /** @param now Clock, recorded to a thousandth of its unit. Without one, times are event numbers. */
  constructor(now: (() => number) | null = null) {
    this.#now = now;
  }

  /** Starts an operation and returns its id. Call this before sending the request. */
  invoke(invocation: Invocation): number {
    const id = this.#operations.length;
    const { client, kind, key, value = null, condition = NO_CONDITION, idempotencyKey = null } = invocation;
    const call = this.#tick();
    this.#operations.push({
      id,
      client,
      kind,
      key,
      value,
      condition,
      idempotencyKey,
      call,
      return: null,
      outcome: OPEN,
    });
    return id;
  }

  /** Records a response after it arrives, including a failed precondition or a missing key. */
  ok(id: number, answer: Answer, node?: string): void {
    this.#end(id, this.#tick(), answer, node);
  }

  /** Records that the operation was not and will never be applied. */
  fail(id: number, reason: string): void {
    this.#end(id, this.#tick(), { kind: 'failed', reason });
  }

  /** Records that the operation may have been applied, or may be applied later. */
  unknown(id: number, reason: string): void {
    this.#end(id, null, { kind: 'unknown', reason });
  }

  get size(): number {
    return this.#operations.length;
  }

  /** Returns all operations, or the `latest` ones, in call order. Those in flight have an unknown outcome. */
  operations(latest = Number.POSITIVE_INFINITY): readonly Operation[] {
    return this.#operations.slice(-latest);
  }

  #end(id: number, at: number | null, outcome: Outcome, node?: string): void {
    const operation = this.#operations[id];
    if (operation === undefined) throw new Error(`invariant: no operation #${id} was invoked`);
    if (operation.outcome !== OPEN) throw new Error(`invariant: operation #${id} ended twice`);
    this.#operations[id] = { ...operation, return: at, outcome, ...(node !== undefined && { node }) };
  }

  #tick(): number {
    const next = this.#lastThousandths + (this.#now === null ? 1000 : 1);
    this.#lastThousandths = this.#now === null ? next : Math.max(next, Math.floor(this.#now() * 1000));
    return this.#lastThousandths / 1000;
  }
}

/** Throws if the history is malformed, which indicates a recording bug rather than a store bug. */
export function assertHistory(operations: readonly Operation[]): void {
  const ids = new Set<number>();
  for (const operation of operations) {
    const problem = validateOperation(operation);
    if (problem !== null) throw new Error(`invariant: operation #${operation.id}: ${problem}`);
    if (ids.has(operation.id)) throw new Error(`invariant: operation #${operation.id} appears twice in the history`);
    ids.add(operation.id);
  }
}

/** Returns why the record is malformed, or null if it is valid. */
export function validateOperation(operation: Operation): string | null {
  const { kind, value, call, outcome } = operation;
  if (!Number.isFinite(call)) return 'call time is not finite';
  if ((operation.return === null) !== (outcome.kind === 'unknown'))
    return 'return must be null for an unknown outcome only';
  if (operation.return !== null && !(operation.return >= call))
    return `it returned (${operation.return}) before its call`;
  const takesValue = kind === 'put' || kind === 'append' || kind === 'add';
  if (takesValue !== (value !== null)) return takesValue ? `${kind} needs a value` : `${kind} takes no value`;
  if (!OUTCOMES[kind].has(outcome.kind)) return `${kind} cannot end as ${outcome.kind}`;
  return null;
}

const OUTCOMES: Readonly<Record<OperationKind, ReadonlySet<Outcome['kind']>>> = {
  put: new Set(['stored', 'precondition_failed', 'failed', 'unknown'] as const),
  append: new Set(['stored', 'failed', 'unknown'] as const),
  add: new Set(['stored', 'failed', 'unknown'] as const),
  get: new Set(['found', 'missing', 'failed', 'unknown'] as const),
  delete: new Set(['deleted', 'missing', 'precondition_failed', 'failed', 'unknown'] as const),
};

/** Formats an operation, for example `#7 c3 put k "v" → stored revision 5 [10, 20]`. */
export function describeOperation(operation: Operation): string {
  const { id, client, call } = operation;
  return `#${id} ${client} ${describeRequest(operation)} → ${describeOutcome(operation.outcome)} [${call}, ${operation.return ?? 'open'}]`;
}

/** Formats what an operation asked for, for example `put k "v" if-match 4`. */
export function describeRequest({ kind, key, value, condition, idempotencyKey }: Operation): string {
  const parts = [`${kind} ${key}`];
  if (value !== null) parts.push(JSON.stringify(value));
  if (condition.kind === 'exists') parts.push('if-match *');
  if (condition.kind === 'absent') parts.push('if-none-match *');
  if (condition.kind === 'revision') parts.push(`if-match ${condition.revision}`);
  if (idempotencyKey !== null) parts.push(`idempotency-key ${idempotencyKey}`);
  return parts.join(' ');
}

export function describeOutcome(outcome: Outcome): string {
  const parts: string[] = [outcome.kind];
  if ('value' in outcome) parts.push(JSON.stringify(outcome.value));
  if ('created' in outcome) parts.push(outcome.created === true ? 'created' : 'replaced');
  if ('revision' in outcome) parts.push(outcome.revision === null ? '(no such key)' : `revision ${outcome.revision}`);
  if ('version' in outcome) parts.push(`version ${outcome.version}`);
  if ('reason' in outcome) parts.push(`(${outcome.reason})`);
  return parts.join(' ');
}
