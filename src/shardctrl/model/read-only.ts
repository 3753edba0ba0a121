/** The prefixes that only their mirrors may write. The controller holds the list, and every shard logs a copy of it. */

export interface ReadOnlyPrefix {
  /** The prefix in hexadecimal. */
  readonly hex: string;
  /** The epoch from which the prefix has been on the list without interruption. */
  readonly sinceEpoch: number;
}

export interface ReadOnlyList {
  /** An epoch whose map has this list. Of two lists, the one with the higher epoch wins. */
  readonly epoch: number;
  /** None is a prefix of another. */
  readonly prefixes: readonly ReadOnlyPrefix[];
}

/** The list of a cluster that has never been a mirror's destination. */
export const NO_READ_ONLY: ReadOnlyList = { epoch: 0, prefixes: [] };

/** Every write is compared with each prefix, and every map carries them. */
export const MAX_READ_ONLY_PREFIXES = 256;
