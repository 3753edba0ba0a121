/** The limits on the bytes under key prefixes. They are part of the shard map, because every node needs them for every write. */

export interface Quota {
  /** Its UTF-8 bytes are the prefix of the keys. */
  readonly prefix: string;
  readonly limitBytes: number;
}

export const NO_QUOTAS: readonly Quota[] = [];

/** Every map carries the quotas, and every node exchanges their counts with every other. */
export const MAX_QUOTAS = 256;
