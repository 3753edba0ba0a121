/** Checks keys against the limits of the cluster that is to store them, so that a restore or an import can fail early. */
import { LEVEL_6 } from '../../shardctrl/model/feature-level.ts';
import { quotedKey } from '../api/text/key-json.ts';
import type { QuorateClient } from '../client/index.ts';

const KEYS_NAMED = 5;

interface Entry {
  readonly key: Buffer;
  readonly value: Uint8Array;
}

export class DestinationLimits {
  /** The `limits.value_bytes` of the node that responded. */
  readonly valueBytes: number;
  /** False below feature level 6, where records have no stamps. */
  readonly protectsLogs: boolean;
  readonly #problems: string[] = [];
  #rejected = 0;
  #largestBytes = 0;

  private constructor(valueBytes: number, level: number) {
    this.protectsLogs = level >= LEVEL_6;
    this.valueBytes = valueBytes;
  }

  static async read(client: QuorateClient): Promise<DestinationLimits> {
    const { value_bytes: valueBytes, level } = await client.admin.request('GET /v1/limits', {});
    return new DestinationLimits(valueBytes, level);
  }

  /** False if `problemOf` accepts every entry whose value has at most this size. */
  mayReject(largestValueBytes: number): boolean {
    return largestValueBytes > this.valueBytes;
  }

  /** Describes why the cluster cannot hold the entry, or returns null. */
  problemOf({ key, value }: Entry): string | null {
    if (value.length <= this.valueBytes) return null;
    return `the value of ${quotedKey(key)} has ${value.length} bytes, but the cluster's limits.value_bytes is ${this.valueBytes}`;
  }

  /** Remembers the entry for `throwIfExceeded` if the cluster cannot hold it. */
  observe(entry: Entry, position?: string): void {
    const problem = this.problemOf(entry);
    this.#largestBytes = Math.max(this.#largestBytes, entry.value.length);
    if (problem !== null && this.#rejected++ < KEYS_NAMED)
      this.#problems.push(position === undefined ? problem : `${position}: ${problem}`);
  }

  /** Names the first observed keys that the cluster cannot hold. Call it before the first write. */
  throwIfExceeded(): void {
    if (this.#rejected === 0) return;
    const more = this.#rejected > KEYS_NAMED ? [`${this.#rejected} keys in all exceed a limit`] : [];
    const advice = `set limits.value_bytes to at least ${this.#largestBytes} on every node`;
    throw new Error([...this.#problems, ...more, advice, 'nothing was changed'].join('; '));
  }
}
