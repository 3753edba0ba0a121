/**
 * Checks that each key's revisions increase in real time and that each belongs to one write and one value. This is
 * weaker than linearizability, but needs no search and gives shorter reports.
 */
import { describeOperation, type Operation } from './history.ts';
import { mergeRetries } from './idempotent-retries.ts';
import { groupByKey } from './linearizability.ts';

export type RevisionResult =
  | { readonly ok: true }
  | {
      readonly ok: false;
      readonly key: string;
      /** The conflicting operations. */
      readonly operations: readonly Operation[];
      readonly message: string;
    };

/** A revision reported by an operation. */
interface Fact {
  readonly operation: Operation;
  readonly revision: number;
  /** True if the operation created the revision. */
  readonly wrote: boolean;
  /** Undefined if not reported; null for a delete. */
  readonly value: string | null | undefined;
}

const OK: RevisionResult = { ok: true };

export function checkRevisions(history: readonly Operation[]): RevisionResult {
  for (const [key, operations] of groupByKey(history)) {
    const joined = mergeRetries(operations);
    if (!joined.ok) return violation(key, joined.reason, joined.operations);
    const facts = joined.operations.flatMap(factOf);
    const result = checkValues(key, facts);
    if (!result.ok) return result;
    const order = checkOrder(key, facts);
    if (!order.ok) return order;
  }
  return OK;
}

function factOf(operation: Operation): Fact[] {
  const { outcome, value } = operation;
  if (!('revision' in outcome) || typeof outcome.revision !== 'number') return [];
  const { revision } = outcome;
  switch (outcome.kind) {
    case 'stored':
      // For append and add, the operand is not the resulting value.
      return [{ operation, revision, wrote: true, value: operation.kind === 'put' ? value : outcome.value }];
    case 'deleted':
      return [{ operation, revision, wrote: true, value: null }];
    case 'found':
      return [{ operation, revision, wrote: false, value: outcome.value }];
    case 'precondition_failed':
      return [{ operation, revision, wrote: false, value: undefined }];
  }
}

function checkValues(key: string, facts: readonly Fact[]): RevisionResult {
  const known = new Map<number, { value?: Fact; write?: Fact }>();
  for (const fact of facts) {
    const others = known.getOrInsert(fact.revision, {});
    if (fact.wrote && others.write !== undefined) {
      return violation(key, `two writes have revision ${fact.revision}`, [others.write.operation, fact.operation]);
    }
    if (fact.value !== undefined && others.value !== undefined && others.value.value !== fact.value) {
      return violation(key, `revision ${fact.revision} has two values`, [others.value.operation, fact.operation]);
    }
    if (fact.wrote) others.write = fact;
    if (fact.value !== undefined) others.value ??= fact;
  }
  return OK;
}

/** Compares each operation with the largest revision returned strictly before its call. */
function checkOrder(key: string, facts: readonly Fact[]): RevisionResult {
  const byCall = [...facts].sort((a, b) => a.operation.call - b.operation.call || a.operation.id - b.operation.id);
  const byReturn = [...facts].sort((a, b) => a.operation.return! - b.operation.return!);
  let returned = 0;
  let largest: Fact | null = null;
  for (const fact of byCall) {
    for (; byReturn[returned]!.operation.return! < fact.operation.call; returned++) {
      const before = byReturn[returned]!;
      if (largest === null || before.revision > largest.revision) largest = before;
    }
    if (largest === null) continue;
    if (fact.revision < largest.revision || (fact.wrote && fact.revision === largest.revision)) {
      const what = `revision ${fact.revision} came after revision ${largest.revision}`;
      return violation(key, what, [largest.operation, fact.operation]);
    }
  }
  return OK;
}

function violation(key: string, what: string, operations: readonly Operation[]): RevisionResult {
  const lines = operations.map((operation) => `  ${describeOperation(operation)}`);
  return { ok: false, key, operations, message: [`key ${key}: ${what}:`, ...lines].join('\n') };
}
