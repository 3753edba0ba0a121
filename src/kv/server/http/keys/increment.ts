/** Parses the amount and the bounds of an increment, which are query parameters or fields of an operation. */
import { boundsFault, type CounterBounds, parseInt64 } from '../../../api/data/counter.ts';
import { fail, ok, type Result } from '../../../api/result.ts';

export const INCREMENT_FIELDS = ['by', 'min', 'max'] as const;

type Field = (typeof INCREMENT_FIELDS)[number];
export type IncrementInput = { [Name in Field]?: string | number | undefined };

/** @param at the position of the operation in the body, or null for a query */
export function parseIncrement(input: IncrementInput, at: string | null): Result<{ by: bigint } & CounterBounds> {
  const invalid = (name: Field, rule: string) =>
    at === null ? fail('invalid_argument', `${name} ${rule}`) : fail('invalid_body', `${at}.${name}: ${rule}`);
  const increment: { by: bigint; min?: bigint; max?: bigint } = { by: 1n };
  for (const name of INCREMENT_FIELDS) {
    if (input[name] === undefined) continue;
    const value = parseInt64(String(input[name]));
    if (value === null) return invalid(name, 'must be a 64-bit integer');
    increment[name] = value;
  }
  const fault = boundsFault(increment);
  return fault === null ? ok(increment) : invalid('min', fault);
}
