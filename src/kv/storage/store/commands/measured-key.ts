/** Runs a write without storing anything, to learn how many bytes of keys and values it would add. */
import { isReserved } from '../../../api/data/reserved-keys.ts';
import type { ValueSource } from '../../../api/format/record-codec.ts';
import type { KeyHandle } from './key-handle.ts';
import { StagedKey } from './staged-key.ts';

interface Growth {
  /** Null while nothing has been changed. */
  bytes: number | null;
}

const lengthOf = (value: ValueSource): number =>
  Array.isArray(value) ? value.reduce((sum, piece) => sum + piece.length, 0) : value.length;

export class MeasuredKey extends StagedKey {
  readonly #handle: KeyHandle;
  readonly #keyBytes: number;
  readonly #growth: Growth;

  constructor(handle: KeyHandle, key: Uint8Array, growth: Growth = { bytes: null }) {
    super(handle, []);
    this.#handle = handle;
    this.#keyBytes = key.length;
    this.#growth = growth;
  }

  /** Includes the keys that were opened through this key. Negative if space is freed, and null if nothing is changed. */
  get grownBytes(): number | null {
    return this.#growth.bytes;
  }

  /** The queue of a lock is a reserved key, which belongs to no quota. */
  override open(other: Uint8Array): MeasuredKey {
    return new MeasuredKey(this.#handle.open(other), other, isReserved(other) ? undefined : this.#growth);
  }

  override put(value: ValueSource): number {
    return this.#resize(this.#keyBytes + lengthOf(value));
  }

  override putStamped(value: Uint8Array): number {
    return this.put(value);
  }

  override delete(): number | null {
    return this.revision === null ? null : this.#resize(0);
  }

  #resize(bytes: number): number {
    const before = this.revision === null ? 0 : this.#keyBytes + this.#handle.valueBytes;
    this.#growth.bytes = (this.#growth.bytes ?? 0) + bytes - before;
    return 0;
  }
}
