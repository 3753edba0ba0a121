/**
 * Checks that each increment applied exactly once, using versions and idempotency keys, which the linearizability model
 * ignores.
 */
import { isDeepStrictEqual } from 'node:util';
import type { Answer, Contradiction, Operation } from './history.ts';

/** Two responses to the same request and idempotency key. */
export interface RepeatedWrite {
  readonly key: string;
  readonly idempotencyKey: string;
  readonly answers: readonly [Answer, Answer];
}

export const checkCounter = (operations: readonly Operation[]): Contradiction[] => [
  ...operations.flatMap(checkVersion),
  ...sharedIncrements(operations),
  ...checkFinalValues(operations),
];

/** Returns a message if the responses differ. */
export function checkRepeat({ key, idempotencyKey, answers }: RepeatedWrite): string[] {
  if (isDeepStrictEqual(...answers)) return [];
  const both = answers.map((each) => JSON.stringify(each)).join(' and then ');
  return [`${key}: idempotency key ${idempotencyKey} returned ${both}`];
}

/** Every write adds one and nothing is deleted, so the version must equal the value. */
function checkVersion(operation: Operation): Contradiction[] {
  const { key, outcome } = operation;
  if (outcome.kind !== 'found' || outcome.version === undefined || outcome.version === Number(outcome.value)) return [];
  return [
    {
      message: `${key}: ${outcome.version} writes took effect, but the counter shows ${outcome.value}`,
      evidence: [operation],
    },
  ];
}

/** Two increments with the same result mean a lost update. */
function sharedIncrements(operations: readonly Operation[]): Contradiction[] {
  const raised = new Map<string, Operation>();
  return operations.flatMap((operation) => {
    const { kind, key, outcome } = operation;
    if (kind !== 'add' || outcome.kind !== 'stored') return [];
    const place = `${key} ${outcome.value}`;
    const other = raised.get(place);
    raised.set(place, operation);
    if (other === undefined) return [];
    return [{ message: `${key}: two increments led to the same number`, evidence: [other, operation] }];
  });
}

/** The final value must lie between the acknowledged and the attempted number of increments. */
function checkFinalValues(operations: readonly Operation[]): Contradiction[] {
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
      {
        message: `${key}: ${min} increments were acknowledged, ${max} were tried, but it shows ${shown}`,
        evidence: [...adds.slice(-1), read],
      },
    ];
  });
}
