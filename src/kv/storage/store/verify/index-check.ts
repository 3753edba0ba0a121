/**
 * Checks the slot index and expiry index against the records, in constant memory. Each expected row adds its hash to
 * a per-slot sum and each row found subtracts it, so a non-zero sum reveals a difference.
 */
import { SLOT_COUNT } from '../../../../shardctrl/index.ts';
import { addHash, hashPair, subtractHash } from '../../../api/format/digest.ts';

type IndexKind = 'index' | 'expiry';

interface Balance {
  readonly seed: number;
  /** Rows expected minus rows found, by slot. */
  readonly counts: Int32Array;
}

const balance = (seed: number): Balance => ({ seed, counts: new Int32Array(SLOT_COUNT) });

const LABELS: Readonly<Record<IndexKind, string>> = {
  index: 'of the slot index',
  expiry: 'of the key expiry index',
};
const KINDS = ['index', 'expiry'] as const;
const IGNORED_VALUE = Buffer.alloc(0);

const rows = (count: number): string => `${count} ${count === 1 ? 'row' : 'rows'}`;

export class IndexCheck {
  readonly #difference = new Uint32Array(SLOT_COUNT * 4);
  readonly #balances: Readonly<Record<IndexKind, Balance>> = {
    index: balance(0x1d3a7c11),
    expiry: balance(0x1d3a7c13),
  };

  /** By slot: the keys of consumers minus the rows of the consumer index. */
  readonly #unindexedConsumers = new Int32Array(SLOT_COUNT);

  /** A key from below feature level 6 has no row in the consumer index, so only surplus rows are a fault. */
  countConsumer(slot: number, what: 'record' | 'row'): void {
    this.#unindexedConsumers[slot]! += what === 'record' ? 1 : -1;
  }

  /** Adds an index row that a record requires. */
  expected(kind: IndexKind, slot: number, key: Uint8Array, value: Uint8Array = IGNORED_VALUE): void {
    const { seed, counts } = this.#balances[kind];
    hashPair(seed, key, value);
    addHash(this.#difference, slot);
    counts[slot] = counts[slot]! + 1;
  }

  found(kind: IndexKind, slot: number, key: Uint8Array, value: Uint8Array = IGNORED_VALUE): void {
    const { seed, counts } = this.#balances[kind];
    hashPair(seed, key, value);
    subtractHash(this.#difference, slot);
    counts[slot] = counts[slot]! - 1;
  }

  /** After the scan, describes what is wrong with the slot's index rows, or returns null. */
  fault(slot: number): string | null {
    const surplus = -this.#unindexedConsumers[slot]!;
    if (this.#isBalanced(slot)) return surplus > 0 ? `${rows(surplus)} of the consumer index too many` : null;
    const parts = KINDS.flatMap((kind) => {
      const missing = this.#balances[kind].counts[slot]!;
      if (missing === 0) return [];
      return missing > 0
        ? [`${rows(missing)} ${LABELS[kind]} missing`]
        : [`${rows(-missing)} ${LABELS[kind]} too many`];
    });
    return parts.length === 0 ? 'index rows do not match the records' : parts.join(', ');
  }

  #isBalanced(slot: number): boolean {
    for (let i = slot * 4; i < slot * 4 + 4; i++) if (this.#difference[i] !== 0) return false;
    return true;
  }
}
