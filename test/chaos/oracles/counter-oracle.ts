/**
 * Checks that each increment applied exactly once, using versions and idempotency keys, which the linearizability model
 * ignores.
 */
import { isDeepStrictEqual } from 'node:util';
import { type Answer, describeOperation, type Operation } from '../../../src/kv/chaos/checker/history.js';

/** Two responses to the same request and idempotency key. */
export interface RepeatedWrite {
  readonly key: string;
  readonly idempotencyKey: string;
  readonly answers: readonly [Answer, Answer];
}

export function checkCounter(operations: readonly Operation[], repeated: readonly RepeatedWrite[]): readonly string[] {
  return [
    ...operations.flatMap(checkVersion),
    ...sharedIncrements(operations),
    ...checkFinalValues(operations),
    ...repeated
      .filter(({ answers: [first, second] }) => !isDeepStrictEqual(first, second))
      .map(
        ({ key, idempotencyKey, answers }) =>
          `${key}: idempotency key ${idempotencyKey} returned ${answers.map((each) => JSON.stringify(each)).join(' and then ')}`,
      ),
  ];
}

/** Every write adds one and nothing is deleted, so the version must equal the value. */
function checkVersion(operation: Operation): string[] {
  const { key, outcome } = operation;
  if (outcome.kind !== 'found' || outcome.version === undefined || outcome.version === Number(outcome.value)) return [];
  return [
    `${key}: ${outcome.version} writes took effect, but the counter shows ${outcome.value}:\n  ${describeOperation(operation)}`,
  ];
}

/** Two increments with the same result mean a lost update. */
function sharedIncrements(operations: readonly Operation[]): string[] {
  const raised = new Map<string, Operation>();
  return operations.flatMap((operation) => {
    const { kind, key, outcome } = operation;
    if (kind !== 'add' || outcome.kind !== 'stored') return [];
    const place = `${key} ${outcome.value}`;
    const other = raised.get(place);
    raised.set(place, operation);
    if (other === undefined) return [];
    const both = [other, operation].map((each) => `  ${describeOperation(each)}`).join('\n');
    return [`${key}: two increments led to the same number:\n${both}`];
  });
}

/** The final value must lie between the acknowledged and the attempted number of increments. */
function checkFinalValues(operations: readonly Operation[]): string[] {
  const last = new Map<string, Operation>();
  for (const operation of operations) {
    const { kind, outcome, key } = operation;
    if (kind === 'get' && (outcome.kind === 'found' || outcome.kind === 'missing')) last.set(key, operation);
  }
  return [...last].flatMap(([key, read]) => {
    const adds = operations.filter((each) => each.key === key && each.kind === 'add' && each.outcome.kind !== 'failed');
    const min = adds.filter((add) => add.return !== null && add.return < read.call).length;
    const max = adds.filter((add) => add.call < read.return!).length;
    const shown = read.outcome.kind === 'found' ? Number(read.outcome.value) : 0;
    if (shown >= min && shown <= max) return [];
    return [
      `${key}: ${min} increments were acknowledged, ${max} were tried, but it shows ${shown}:\n  ${describeOperation(read)}`,
    ];
  });
}
