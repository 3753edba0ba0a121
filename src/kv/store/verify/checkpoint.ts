/**
 * The rows of one replica at the index of a mark, and what it kept in memory then. Replicas of one shard that have taken a view
 * at the same mark have the same to show, record by record; whatever differs is rot, or a defect.
 *
 * It takes some 5 MiB while it is read, however big the shard is. LevelDB gives back no space of rows that change or go as
 * long as the view is open.
 */
import type { EngineSnapshot } from '../../../raft/index.js';
import {
  ALL_SLOTS,
  NO_SLOTS,
  type SlotRange,
  type SlotRanges,
  type SlotTotals,
  slotsOf,
  unionSlots,
} from '../../../shardctrl/index.js';
import { CorruptStateError } from '../format/corrupt-state-error.js';
import { idempotencyStart, slotIndexKey } from '../format/key-layout.js';
import { type SlotArrays, totalsOf } from '../format/slot-totals.js';
import { BLOCK_SLOTS, BLOCKS } from '../state/slot-control.js';
import { type Finding, Findings } from './findings.js';
import { hashMemoryState, type MemoryState } from './memory-state.js';
import { listRecords, type RecordListing } from './record-listing.js';
import { RecordScan } from './record-scan.js';
import { checkRecords, checkStoredState, describeLeftovers, isAbortedImport, wasAborted } from './state-checks.js';
import { readStoredState, type StoredState } from './stored-state.js';
import { eachRow, type ScanThrottle } from './throttled-scan.js';

export interface CheckpointRequest {
  /** Read every record; else only what the state keeps beside them. */
  readonly records: boolean;
  /** Slots of which nothing must be left here. */
  readonly gone: SlotRanges;
}

/** What one replica has to say of one mark. */
export interface CheckpointReport {
  readonly index: number;
  /** Of the state in memory. */
  readonly stateHash: string;
  readonly served: SlotRanges;
  /** Of 256 slots each: of the records that were read, or as they are kept where none were; null: not all could be read. */
  readonly blocks: readonly SlotTotals[] | null;
  readonly findings: readonly Finding[];
  /** With those that are not among `findings`. */
  readonly findingCount: number;
  /** Slots whose records, listed by key, would tell more. */
  readonly odd: SlotRanges;
}

/** Slots with left-overs; those of aborted imports, which mostly should have some, do not count. */
const LEFTOVER_SLOTS_MAX = 1_000;

/** The engine has noticed that it cannot read all rows. */
const isUnreadable = (error: unknown): error is Error =>
  error instanceof Error && (error as Error & { readonly code?: unknown }).code === 'ENGINE_DAMAGED';

const slotsOfBlock = (block: number): SlotRange => [block * BLOCK_SLOTS, (block + 1) * BLOCK_SLOTS - 1];

export class Checkpoint {
  readonly #snapshot: EngineSnapshot;
  readonly #memory: MemoryState;
  /** Of the records on disk, once they have been read. */
  #totals: SlotArrays;
  #scan: RecordScan | null = null;

  constructor(snapshot: EngineSnapshot, memory: MemoryState) {
    this.#snapshot = snapshot;
    this.#memory = memory;
    this.#totals = memory.totals;
  }

  get index(): number {
    return this.#memory.index;
  }

  /** Keys, and bytes of records, as the state counts them. */
  get expected(): SlotTotals {
    return totalsOf(this.#memory.totals, ALL_SLOTS);
  }

  /** Of the records that have been read so far. */
  get bytesRead(): number {
    return this.#scan?.recordBytes ?? 0;
  }

  /** Once. null: the pace has ended it. Rejects where the view cannot be read for a reason that says nothing about the rows. */
  async read(request: CheckpointRequest, throttle: ScanThrottle): Promise<CheckpointReport | null> {
    const findings = new Findings();
    const stateHash = await hashMemoryState(this.#memory, throttle);
    if (stateHash === null) return null;
    try {
      const odd = await this.#check(request, findings, throttle);
      if (odd === null) return null;
      const blocks = Array.from({ length: BLOCKS }, (_, block) => totalsOf(this.#totals, [slotsOfBlock(block)]));
      return this.#report(stateHash, findings, blocks, odd);
    } catch (error) {
      if (!isUnreadable(error)) throw error;
      findings.addWithoutSlot('unreadable', `${error.message}: what comes after it was not read`);
      return this.#report(stateHash, findings, null, NO_SLOTS);
    }
  }

  #report(
    stateHash: string,
    { shown, count }: Findings,
    blocks: CheckpointReport['blocks'],
    odd: SlotRanges,
  ): CheckpointReport {
    const { index, control } = this.#memory;
    const served = control.served();
    return { index, stateHash, served, blocks, findings: shown, findingCount: count, odd };
  }

  /** Slots that are odd; null: the pace has ended it. */
  async #check(
    { records, gone }: CheckpointRequest,
    findings: Findings,
    throttle: ScanThrottle,
  ): Promise<SlotRanges | null> {
    const stored = await this.#readStored(findings);
    if (!records) return this.#findLeftovers(gone, stored, findings, throttle);
    const scan = new RecordScan(findings);
    this.#scan = scan;
    if (!(await scan.run(this.#snapshot, throttle))) return null;
    this.#totals = scan.totals;
    const odd = checkRecords(scan, this.#memory, findings);
    const leftovers = await this.#findLeftovers(gone, stored, findings, throttle);
    return leftovers === null ? null : unionSlots(odd, leftovers);
  }

  async #readStored(findings: Findings): Promise<StoredState | null> {
    try {
      const stored = await readStoredState(this.#snapshot);
      checkStoredState(stored, this.#memory, findings);
      return stored;
    } catch (error) {
      if (!(error instanceof CorruptStateError)) throw error;
      findings.addWithoutSlot('rotten', error.message);
      return null;
    }
  }

  /** Slots that should be empty and are not. */
  async #findLeftovers(
    gone: SlotRanges,
    stored: StoredState | null,
    findings: Findings,
    throttle: ScanThrottle,
  ): Promise<SlotRanges | null> {
    const leftovers = new Map<number, number>();
    let counted = 0;
    for (const [first, last] of gone) {
      const count = (slot: number): boolean => {
        const seen = leftovers.get(slot) ?? 0;
        if (seen === 0 && !wasAborted(this.#memory, slot)) counted++;
        leftovers.set(slot, seen + 1);
        return counted < LEFTOVER_SLOTS_MAX;
      };
      const rows: readonly (readonly [Buffer, Buffer])[] = [
        [slotIndexKey(first), slotIndexKey(last + 1)],
        [idempotencyStart(first), idempotencyStart(last + 1)],
      ];
      for (const [from, to] of rows) {
        if (!(await eachRow(this.#snapshot, from, to, throttle, ({ key }) => count(key.readUInt16BE(1))))) return null;
      }
      for (let slot = first; slot <= last; slot++) {
        if (!this.#reportLeftovers(slot, leftovers.get(slot) ?? 0, stored, findings)) leftovers.delete(slot);
      }
    }
    return slotsOf(leftovers.keys());
  }

  /** Whether anything should not be there. */
  #reportLeftovers(slot: number, rows: number, stored: StoredState | null, findings: Findings): boolean {
    const read = this.#scan === null ? 0 : this.#totals.keys[slot]! + this.#totals.idempotency[slot]!;
    const onDisk = Math.max(rows, read);
    const aborted = isAbortedImport(this.#memory, slot, onDisk);
    const inState = stored === null ? null : describeLeftovers(stored, this.#memory, slot, aborted);
    const parts = [
      ...(onDisk === 0 || aborted ? [] : [`records on disk: ${onDisk}`]),
      ...(inState === null ? [] : [inState]),
    ];
    if (parts.length > 0) findings.add('remains', [[slot, slot]], null, parts.join(', '));
    return parts.length > 0;
  }

  /** Of each slot of a block, as in `ViewReport.blocks`. */
  slotsOf(block: number): readonly SlotTotals[] {
    const [first] = slotsOfBlock(block);
    return Array.from({ length: BLOCK_SLOTS }, (_, i) => totalsOf(this.#totals, [[first + i, first + i]]));
  }

  /** The records of some slots by key; null: the pace has ended it. */
  list(slots: SlotRanges, throttle: ScanThrottle): Promise<RecordListing | null> {
    return listRecords(this.#snapshot, slots, throttle);
  }

  close(): Promise<void> {
    return this.#snapshot.close();
  }
}
