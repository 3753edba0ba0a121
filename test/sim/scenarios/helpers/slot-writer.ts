/** Writes keys into a single slot, as test data for a scenario. */
import type { PutOptions } from '../../../../src/kv/client/index.js';
import { containsSlot, type SlotRanges, slotOfKey } from '../../../../src/shardctrl/index.js';
import type { SimRandom } from '../../../support/random.js';
import type { Stage } from '../scenario.js';

/** Ample for disks with 150 ms syncs. */
const TIMEOUT_MS = 2_000;
/** Enough hash tags for all but the smallest shards to own one. */
const TAGS: readonly string[] = Array.from({ length: 300 }, (_, i) => `{scene${i}}`);

export class SlotWriter {
  readonly slot: number;
  readonly #stage: Stage;
  readonly #random: SimRandom;
  readonly #tag: string;

  /** Returns a writer for one of the slots, or null if no hash tag maps to them. */
  static into(stage: Stage, slots: SlotRanges, random: SimRandom): SlotWriter | null {
    const tag = TAGS.find((name) => containsSlot(slots, slotOfKey(Buffer.from(name))));
    return tag === undefined ? null : new SlotWriter(stage, tag, random);
  }

  private constructor(stage: Stage, tag: string, random: SimRandom) {
    this.slot = slotOfKey(Buffer.from(tag));
    this.#stage = stage;
    this.#random = random;
    this.#tag = tag;
  }

  key(name: string): string {
    return `${this.#tag}${name}`;
  }

  /** Returns false if the write is not acknowledged, for example during a leader change. */
  async put(asked: string, name: string, sizeBytes: number, options: PutOptions = {}): Promise<boolean> {
    const { http, until } = this.#stage;
    const random = this.#random;
    const client = http.client({ endpoints: [`http://${asked}:80`], timeoutMs: TIMEOUT_MS, direct: false, random });
    const outcomes: boolean[] = [];
    client.put(this.key(name), Buffer.alloc(sizeBytes, random.int(0, 255)), options).then(
      () => outcomes.push(true),
      () => outcomes.push(false),
    );
    await until(() => outcomes.length > 0, 2 * TIMEOUT_MS);
    client.close();
    return outcomes[0] === true;
  }
}
