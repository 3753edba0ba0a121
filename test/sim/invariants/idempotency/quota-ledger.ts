/**
 * Checks concurrent bounded increments of one counter. They all go in one direction, and each adds its own power of 4,
 * so the digits of the final value show which of them were applied. Amounts and values are magnitudes.
 */
export interface QuotaCall {
  readonly amount: number;
  /** `refused` is `out_of_range`, and `rejected` any other error that promises that nothing was applied. */
  readonly outcome: 'applied' | 'refused' | 'rejected' | 'unknown';
  /** For a transaction: whether the other key that it puts exists together with the final value. */
  readonly hasReceipt?: boolean | undefined;
}

/** Returns the violation, or null. `value` must have been read after all calls had ended. */
export function checkQuota(limit: number, value: number, calls: readonly QuotaCall[]): string | null {
  if (value < 0 || value > limit) return `${value} is outside the bound ${limit}`;
  if ((value & ~calls.reduce((all, { amount }) => all | amount, 0)) !== 0) return `${value} holds a repeated increment`;
  for (const { amount, outcome, hasReceipt } of calls) {
    const isApplied = (value & amount) !== 0;
    if (outcome !== 'unknown' && isApplied !== (outcome === 'applied'))
      return `${value} ${isApplied ? 'holds' : 'lacks'} the ${outcome} increment by ${amount}`;
    if (hasReceipt === !isApplied) return `the transaction that adds ${amount} was applied in part`;
    if (outcome === 'refused' && value + amount <= limit) return `${amount} was refused at ${value} of ${limit}`;
  }
  return null;
}
