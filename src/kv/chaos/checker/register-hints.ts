/**
 * Derives search hints for the register model from two facts:
 *
 * Revisions increase, so they order the writes, and a read falls between its revision's write and the next (`rank`).
 *
 * A unique value identifies its write. If it was read, the write took effect before that read returned, and it cannot
 * be overwritten until all its reads are placed (`needs`).
 */

import type { Operation, Outcome } from './history.ts';
import { mergeRetries } from './idempotent-retries.ts';
import type { Prepared, Task } from './model.ts';

interface Observation {
  /** Earliest return time of a read of the value. */
  readonly return: number;
  readonly revision: number | undefined;
  readonly version: number | undefined;
}

export function prepareRegister<State extends { readonly version: number | null }>(
  operations: readonly Operation[],
  init: State,
): Prepared<State> {
  const joined = mergeRetries(operations);
  if (!joined.ok) return joined;
  const writes = new Map<string, number>();
  for (const { kind, value } of joined.operations) {
    if (kind === 'put') writes.set(value!, (writes.get(value!) ?? 0) + 1);
  }
  const seen = observations(joined.operations);
  const tasks = joined.operations
    .filter(({ kind, outcome }) => kind !== 'get' || outcome.kind !== 'unknown')
    .map((operation) => completePut(operation, writes, seen))
    .map((op): Task => ({ op, rank: rankOf(op), needs: needsOf(op, writes) }));
  const versions = tasks.some(({ op: { outcome } }) => 'version' in outcome && outcome.version !== undefined);
  return { ok: true, init: versions ? init : { ...init, version: null }, tasks };
}

function observations(operations: readonly Operation[]): Map<string, Observation> {
  const seen = new Map<string, Observation>();
  for (const { outcome, return: end } of operations) {
    if (outcome.kind !== 'found') continue;
    const known = seen.get(outcome.value);
    seen.set(outcome.value, {
      return: Math.min(known?.return ?? end!, end!),
      revision: known?.revision ?? outcome.revision,
      version: known?.version ?? outcome.version,
    });
  }
  return seen;
}

/** Completes a put with information from the reads of its value. */
function completePut(
  operation: Operation,
  writes: ReadonlyMap<string, number>,
  seen: ReadonlyMap<string, Observation>,
): Operation {
  const { kind, value, outcome } = operation;
  if (kind !== 'put' || outcome.kind === 'precondition_failed') return operation;
  const observation = seen.get(value!);
  // Unread values are interchangeable.
  if (observation === undefined) return { ...operation, value: null };
  // A value read before its put was called is left for the search to report.
  if (writes.get(value!) !== 1 || observation.return < operation.call) return operation;
  const reported: Outcome = outcome.kind === 'stored' ? outcome : { kind: 'stored' };
  return {
    ...operation,
    return: Math.min(operation.return ?? observation.return, observation.return),
    outcome: { ...pick('revision', observation.revision), ...pick('version', observation.version), ...reported },
  };
}

const pick = <Name extends string>(name: Name, value: number | undefined): { [Each in Name]?: number } =>
  (value === undefined ? {} : { [name]: value }) as { [Each in Name]?: number };

/** Rank of a write. Reads of its revision rank one higher. */
export const writeRank = (revision: number): number => 2 * revision;

function rankOf({ outcome }: Operation): number | null {
  switch (outcome.kind) {
    case 'stored':
    case 'deleted':
      return outcome.revision === undefined ? null : writeRank(outcome.revision);
    case 'found':
      return outcome.revision === undefined ? null : writeRank(outcome.revision) + 1;
    case 'precondition_failed':
      return typeof outcome.revision === 'number' ? writeRank(outcome.revision) + 1 : null;
    case 'missing':
    case 'failed':
    case 'unknown':
      return null;
  }
}

function needsOf({ outcome }: Operation, writes: ReadonlyMap<string, number>): string | null {
  return outcome.kind === 'found' && writes.get(outcome.value) === 1 ? outcome.value : null;
}
