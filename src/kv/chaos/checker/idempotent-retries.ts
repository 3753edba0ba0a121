/**
 * Merges attempts with the same key and idempotency key into one operation, from the earliest call to the earliest
 * response. All responses must agree. A history must not reuse an idempotency key beyond its ten-minute retention.
 */
import { isDeepStrictEqual } from 'node:util';
import type { Operation, Outcome } from './history.ts';

export type MergeResult =
  | { readonly ok: true; readonly operations: readonly Operation[] }
  | { readonly ok: false; readonly reason: string; readonly operations: readonly Operation[] };

/** Merges the retries among one key's operations. Failed operations must already be removed. */
export function mergeRetries(operations: readonly Operation[]): MergeResult {
  const single: Operation[] = [];
  const attempts = new Map<string, Operation[]>();
  for (const operation of operations) {
    if (operation.idempotencyKey === null) single.push(operation);
    else attempts.getOrInsert(operation.idempotencyKey, []).push(operation);
  }
  for (const [idempotencyKey, tries] of attempts) {
    const joined = mergeAttempts(tries);
    if (joined === null) {
      const reason = `idempotency key ${idempotencyKey} has conflicting responses`;
      return { ok: false, reason, operations: tries.filter(({ outcome }) => outcome.kind !== 'unknown') };
    }
    single.push(...joined);
  }
  return { ok: true, operations: single };
}

/** Returns null if the responses conflict. */
function mergeAttempts(attempts: readonly Operation[]): readonly Operation[] | null {
  const answered = attempts.filter(({ outcome }) => outcome.kind !== 'unknown');
  const [answer] = answered;
  if (answer === undefined) {
    // It is unknown which request arrived first, so keep each distinct one.
    return groupRequests(attempts).map((same) => ({ ...same[0]!, call: Math.min(...same.map(({ call }) => call)) }));
  }
  const outcome = answered.reduce<Outcome | null>(
    (known, other) => (known === null || !sameRequest(answer, other) ? null : mergeOutcomes(known, other.outcome)),
    answer.outcome,
  );
  if (outcome === null) return null;
  const same = attempts.filter((other) => sameRequest(answer, other));
  const call = Math.min(...same.map((each) => each.call));
  return [{ ...answer, call, return: Math.min(...answered.map((each) => each.return!)), outcome }];
}

/** Combines the fields of two outcomes. Returns null if they conflict. */
export function mergeOutcomes(a: Outcome, b: Outcome): Outcome | null {
  if (a.kind !== b.kind) return null;
  const other: Readonly<Record<string, unknown>> = { ...b };
  const contradicts = Object.entries(a).some(([name, value]) => name in other && other[name] !== value);
  return contradicts ? null : ({ ...a, ...b } as Outcome);
}

function groupRequests(attempts: readonly Operation[]): Operation[][] {
  const groups: Operation[][] = [];
  for (const attempt of attempts) {
    const group = groups.find(([first]) => sameRequest(first!, attempt));
    if (group === undefined) groups.push([attempt]);
    else group.push(attempt);
  }
  return groups;
}

export const sameRequest = (a: Operation, b: Operation): boolean =>
  a.kind === b.kind && a.value === b.value && isDeepStrictEqual(a.condition, b.condition);
