/**
 * Remembers the ids of revoked tokens for ever, so that no import revives one. A list would have to drop old entries,
 * so this is a Bloom filter of at most 2 MiB: it never forgets, and errs only by taking a valid token for a revoked one.
 * That happens to one imported token in 100,000 after 100,000 revocations, and to one in 40 after a million.
 *
 * An id is part of a hash already. Its first 12 bits select a row, and four groups of 11 bits select bits in that row.
 */

export interface RevocationRow {
  readonly prefix: string;
  /** 2,048 bits in hexadecimal. */
  readonly bits: string;
}

export const revocationPrefix = (id: string): string => id.slice(0, 3);

const bitsOf = (row: RevocationRow | undefined): bigint => BigInt(`0x${row?.bits ?? 0}`);

function maskOf(id: string): bigint {
  const value = BigInt(`0x${id}`);
  return [0n, 11n, 22n, 33n].reduce((mask, shift) => mask | (1n << ((value >> shift) & 2047n)), 0n);
}

export const hasRevocation = (row: RevocationRow | undefined, id: string): boolean =>
  (bitsOf(row) & maskOf(id)) === maskOf(id);

export const withRevocation = (row: RevocationRow | undefined, id: string): RevocationRow => ({
  prefix: revocationPrefix(id),
  bits: (bitsOf(row) | maskOf(id)).toString(16),
});
