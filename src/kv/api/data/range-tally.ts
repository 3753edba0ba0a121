/**
 * Summarizes the keys of a range, so that a transaction can check that the range has not changed. Hashes are summed, so
 * the tallies of several shards add up to that of the whole range, however its keys are spread over them.
 */
import { addHash, digestText, hashPair } from '../format/digest.ts';
import type { RangeCompare, Tally } from './keys.ts';

/** Fingerprints are in clients' hands and in logs, so the hash must not change. */
const SEED = 0x51c7a3d9;
const revisionBytes = Buffer.alloc(8);

export class TallyCounter {
  count = 0;
  readonly #sum = new Uint32Array(4);

  add(key: Uint8Array, revision: number): void {
    revisionBytes.writeDoubleLE(revision);
    hashPair(SEED, key, revisionBytes);
    addHash(this.#sum, 0);
    this.count++;
  }

  get tally(): Tally {
    return { count: this.count, sum: digestText(this.#sum) };
  }
}

/** Returns how many keys a shard must find before the comparison's result is certain. */
export const keysToRead = (compare: RangeCompare): number => ('exists' in compare ? 1 : compare.count + 1);

/** Returns how many keys the fingerprints among the comparisons stand for. */
export const keysInRanges = (ranges: readonly RangeCompare[] = []): number =>
  ranges.reduce((sum, range) => sum + ('count' in range ? range.count : 0), 0);

/** @param tallies those of all shards that can have keys of the range */
export function rangeHolds(compare: RangeCompare, tallies: readonly Tally[]): boolean {
  const count = tallies.reduce((total, tally) => total + tally.count, 0);
  if ('exists' in compare) return compare.exists === count > 0;
  const difference = tallies.reduce((rest, { sum }) => rest - BigInt(`0x${sum}`), BigInt(`0x${compare.sum}`));
  return count === compare.count && BigInt.asUintN(128, difference) === 0n;
}
