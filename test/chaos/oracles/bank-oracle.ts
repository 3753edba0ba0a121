/** Checks that every read shows the same total and no negative balance. */
import { z } from 'zod';
import { describeOperation, type Operation } from '../../checker/history.js';

export const ACCOUNTS = 8;
export const OPENING_BALANCE = 100;

const bank = z.object({ transfer: z.string(), balances: z.array(z.int()).length(ACCOUNTS) });

export function checkBank(operations: readonly Operation[]): readonly string[] {
  return operations.flatMap((operation) => {
    const { outcome } = operation;
    if (outcome.kind === 'missing') return [`the bank key is missing:\n  ${describeOperation(operation)}`];
    if (outcome.kind !== 'found') return [];
    const problem = problemOf(outcome.value);
    return problem === null ? [] : [`${problem}:\n  ${describeOperation(operation)}`];
  });
}

/** Null if the value is malformed. */
export function parseBalances(value: string): number[] | null {
  try {
    return bank.safeParse(JSON.parse(value)).data?.balances ?? null;
  } catch {
    return null;
  }
}

function problemOf(value: string): string | null {
  const balances = parseBalances(value);
  if (balances === null) return 'malformed bank value';
  const sum = balances.reduce((total, balance) => total + balance, 0);
  if (sum !== ACCOUNTS * OPENING_BALANCE) return `the accounts hold ${sum}, not ${ACCOUNTS * OPENING_BALANCE}`;
  return balances.some((balance) => balance < 0) ? 'an account is overdrawn' : null;
}
