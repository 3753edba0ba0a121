/**
 * Collects the problems found in one replica. Identical messages for different slots merge into one finding. All
 * findings are counted and the first 100 are kept. The kinds are part of the HTTP API.
 */
import { NO_SLOTS, normalizeSlots, type SlotRange, type SlotRanges } from '../../../../shardctrl/index.ts';

type FindingKind =
  /** A row is corrupt: its checksum, format or key is invalid. */
  | 'rotten'
  /** A slot's records do not match its totals. */
  | 'records'
  /** The slot index or an expiry index does not match the records. */
  | 'index'
  /** Stored metadata differs from the state in memory. */
  | 'state'
  /** A slot that should have been purged still has data. */
  | 'remains'
  /** LevelDB cannot read a block. */
  | 'unreadable';

export interface Finding {
  readonly kind: FindingKind;
  /** Empty if the slots are unknown. */
  readonly slots: SlotRanges;
  /** The affected key, if there is exactly one. */
  readonly key: Uint8Array | null;
  readonly detail: string;
}

const MAX_SHOWN = 100;

interface MergedFinding extends Finding {
  readonly slots: SlotRange[];
}

export class Findings {
  readonly #findings: MergedFinding[] = [];
  readonly #byMessage = new Map<string, MergedFinding>();
  /** Includes findings that were not kept. */
  count = 0;

  add(kind: FindingKind, slots: SlotRanges, key: Uint8Array | null, detail: string): void {
    const message = key === null ? `${kind} ${detail}` : null;
    const existing = message === null ? undefined : this.#byMessage.get(message);
    if (existing !== undefined) {
      existing.slots.push(...slots);
      return;
    }
    this.count++;
    if (this.#findings.length === MAX_SHOWN) return;
    const finding = { kind, slots: [...slots], key: key === null ? null : Buffer.from(key), detail };
    this.#findings.push(finding);
    if (message !== null) this.#byMessage.set(message, finding);
  }

  addWithoutSlot(kind: FindingKind, detail: string): void {
    this.add(kind, NO_SLOTS, null, detail);
  }

  get shown(): readonly Finding[] {
    return this.#findings.map((finding) => ({ ...finding, slots: normalizeSlots(finding.slots) }));
  }
}
