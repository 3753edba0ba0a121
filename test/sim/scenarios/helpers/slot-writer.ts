/** Writes keys into a single slot, as test data for a scenario. */

import type { PutOptions } from '../../../../src/kv/client/index.ts';
import type { SeededRandom } from '../../../../src/seeded-random.ts';
import { containsSlot, type SlotRanges, slotOfKey } from '../../../../src/shardctrl/index.ts';
import type { ScenarioContext } from '../scenario.ts';

/** Ample for disks with 150 ms syncs. */
const TIMEOUT_MS = 2_000;
/** Enough hash tags for all but the smallest shards to own one. */
const TAGS: readonly string[] = Array.from({ length: 300 }, (_, i) => `{scene${i}}`);

export class SlotWriter {
  readonly slot: number;
  readonly #context: ScenarioContext;
  readonly #random: SeededRandom;
  readonly #tag: string;

  /** Returns a writer for one of the slots, or null if no hash tag maps to them. */
  static into(context: ScenarioContext, slots: SlotRanges, random: SeededRandom): SlotWriter | null {
    const tag = TAGS.find((name) => containsSlot(slots, slotOfKey(Buffer.from(name))));
    return tag === undefined ? null : new SlotWriter(context, tag, random);
  }

  private constructor(context: ScenarioContext, tag: string, random: SeededRandom) {
    this.slot = slotOfKey(Buffer.from(tag));
    this.#context = context;
    this.#random = random;
    this.#tag = tag;
  }

  key(name: string): string {
    return `${this.#tag}${name}`;
  }

  /** Returns false if the write is not acknowledged, for example during a leader change. */
  async put(entryNode: string, name: string, sizeBytes: number, options: PutOptions = {}): Promise<boolean> {
    const { http, until } = this.#context;
    const random = this.#random;
    const client = http.client({ endpoints: [`http://${entryNode}:80`], timeoutMs: TIMEOUT_MS, direct: false, random });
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
