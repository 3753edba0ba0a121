/** A client that gives a scene something to be about: a few keys, all in one slot. What comes of them is for others to judge. */
import type { PutOptions } from '../../../../src/kv/client/index.js';
import { containsSlot, type SlotRanges, slotOfKey } from '../../../../src/shardctrl/index.js';
import type { SimRandom } from '../../../support/random.js';
import type { Stage } from '../scenario.js';

/** Many times what a disk needs that takes 150 ms for each sync. */
const TIMEOUT_MS = 2_000;
/** Of these some are in any shard that has more than a few slots. */
const TAGS: readonly string[] = Array.from({ length: 300 }, (_, i) => `{scene${i}}`);

export class SlotWriter {
  readonly slot: number;
  readonly #stage: Stage;
  readonly #random: SimRandom;
  readonly #tag: string;

  /** null: it finds no name for any of these slots. */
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

  /** False: it was not acknowledged, as when the office changes hands just now. */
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
