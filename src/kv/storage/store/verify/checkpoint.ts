/**
 * A verification checkpoint: an engine snapshot and the in-memory state at the index of a `mark` command. Checkpoints
 * of different replicas at the same mark must be identical.
 *
 * A scan uses about 5 MiB regardless of shard size. LevelDB cannot reclaim space while a checkpoint is open.
 */
import type { EngineSnapshot } from '../../../../raft/index.ts';
import {
  ALL_SLOTS,
  NO_SLOTS,
  type SlotRange,
  type SlotRanges,
  type SlotTotals,
  slotsOf,
  unionSlots,
} from '../../../../shardctrl/index.ts';
import { CorruptStateError } from '../../../api/format/corrupt-state-error.ts';
import { idempotencyStart, slotIndexKey } from '../format/key-layout.ts';
import { type SlotArrays, totalsOf } from '../format/slot-totals.ts';
import { BLOCK_SLOTS, BLOCKS } from '../state/slot-control.ts';
import { eachRow, type ScanPace, type ScanSource } from './each-row.ts';
import { type Finding, Findings } from './findings.ts';
import { hashMemoryState, type MemoryState } from './memory-state.ts';
import { listRecords, type RecordListing } from './record-listing.ts';
import { RecordScan } from './record-scan.ts';
import { checkRecords, checkStoredState, describeLeftovers } from './state-checks.ts';
import { readStoredState, type StoredState } from './stored-state.ts';

export interface CheckpointRequest {
  /** Whether to scan all records in addition to the metadata. */
  readonly records: boolean;
  /** Slots that must have no rows on this shard, except those that are marked for deletion. */
  readonly gone: SlotRanges;
  /** Verifies the engine's files; see `StateEngine.checkFiles`. */
  readonly checkFiles?: () => Promise<void> | undefined;
  /**
   * Whether to verify the files before the rows, so that LevelDB never parses a corrupt block. Otherwise the rows come
   * first, because their findings name the affected keys.
   */
  readonly filesFirst?: boolean;
}

/** One replica's scan result. Its property names are serialized between nodes. */
export interface CheckpointReport {
  readonly index: number;
  /** The hash of the in-memory state. */
  readonly stateHash: string;
  readonly served: SlotRanges;
  /** Totals per block of 256 slots, recomputed if records were scanned. Null if the engine was unreadable. */
  readonly blocks: readonly SlotTotals[] | null;
  readonly findings: readonly Finding[];
  /** Includes findings omitted from `findings`. */
  readonly findingCount: number;
  /** Suspect slots, worth listing key by key. */
  readonly odd: SlotRanges;
}

/** Bounds the search for leftovers. Slots of aborted imports do not count. */
const MAX_LEFTOVER_SLOTS = 1_000;

const isUnreadable = (error: unknown): error is Error =>
  error instanceof Error && (error as Error & { readonly code?: unknown }).code === 'ENGINE_CORRUPT';

const slotsOfBlock = (block: number): SlotRange => [block * BLOCK_SLOTS, (block + 1) * BLOCK_SLOTS - 1];

export class Checkpoint {
  readonly #snapshot: EngineSnapshot;
  readonly #source: ScanSource;
  readonly #memory: MemoryState;
  /** Replaced with the recomputed totals after a record scan. */
  #totals: SlotArrays;
  #scan: RecordScan | null = null;

  constructor(snapshot: EngineSnapshot, memory: MemoryState) {
    this.#snapshot = snapshot;
    this.#source = { range: (range) => snapshot.range(range), unowned: memory.unowned, eras: memory.eras };
    this.#memory = memory;
    this.#totals = memory.totals;
  }

  get index(): number {
    return this.#memory.index;
  }

  /** The shard's totals according to the in-memory state. */
  get expected(): SlotTotals {
    return totalsOf(this.#memory.totals, ALL_SLOTS);
  }

  get bytesRead(): number {
    return this.#scan?.recordBytes ?? 0;
  }

  /**
   * Scans the checkpoint; call it once. Returns null if cancelled. Corruption becomes a finding; other errors reject.
   */
  async read(request: CheckpointRequest, pace: ScanPace): Promise<CheckpointReport | null> {
    const findings = new Findings();
    const stateHash = await hashMemoryState(this.#memory, pace);
    if (stateHash === null) return null;
    try {
      if (request.filesFirst) await request.checkFiles?.();
      const odd = await this.#check(request, findings, pace);
      if (odd === null) return null;
      if (!request.filesFirst && findings.count === 0) await request.checkFiles?.();
      const blocks = Array.from({ length: BLOCKS }, (_, block) => totalsOf(this.#totals, [slotsOfBlock(block)]));
      return this.#report(stateHash, findings, blocks, odd);
    } catch (error) {
      if (!isUnreadable(error)) throw error;
      findings.addWithoutSlot('unreadable', `${error.message}; scan stopped`);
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

  /** Returns the suspect slots, or null if cancelled. */
  async #check({ records, gone }: CheckpointRequest, findings: Findings, pace: ScanPace): Promise<SlotRanges | null> {
    const stored = await this.#readStored(findings);
    if (!records) return this.#findLeftovers(gone, stored, findings, pace);
    const scan = new RecordScan(findings);
    this.#scan = scan;
    if (!(await scan.run(this.#source, pace))) return null;
    this.#totals = scan.totals;
    const odd = checkRecords(scan, this.#memory, findings);
    const leftovers = await this.#findLeftovers(gone, stored, findings, pace);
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

  /** Returns the slots that should be empty but are not, or null if cancelled. */
  async #findLeftovers(
    gone: SlotRanges,
    stored: StoredState | null,
    findings: Findings,
    pace: ScanPace,
  ): Promise<SlotRanges | null> {
    const leftovers = new Map<number, number>();
    for (const [first, last] of gone) {
      const count = (slot: number): boolean => {
        leftovers.set(slot, (leftovers.get(slot) ?? 0) + 1);
        return leftovers.size < MAX_LEFTOVER_SLOTS;
      };
      const rows: readonly (readonly [Buffer, Buffer])[] = [
        [slotIndexKey(first), slotIndexKey(last + 1)],
        [idempotencyStart(first), idempotencyStart(last + 1)],
      ];
      for (const [from, to] of rows) {
        if (!(await eachRow(this.#source, from, to, pace, ({ key }) => count(key.readUInt16BE(1))))) return null;
      }
      for (let slot = first; slot <= last; slot++) {
        if (!this.#reportLeftovers(slot, leftovers.get(slot) ?? 0, stored, findings)) leftovers.delete(slot);
      }
    }
    return slotsOf(leftovers.keys());
  }

  /** Returns true if it added a finding. */
  #reportLeftovers(slot: number, rows: number, stored: StoredState | null, findings: Findings): boolean {
    const read = this.#scan === null ? 0 : this.#totals.keys[slot]! + this.#totals.idempotency[slot]!;
    const onDisk = Math.max(rows, read);
    const inState = stored === null ? null : describeLeftovers(stored, this.#memory, slot);
    const parts = [...(onDisk === 0 ? [] : [`records on disk: ${onDisk}`]), ...(inState === null ? [] : [inState])];
    if (parts.length > 0) findings.add('remains', [[slot, slot]], null, parts.join(', '));
    return parts.length > 0;
  }

  /** Returns the totals of each slot in a block. */
  slotsOf(block: number): readonly SlotTotals[] {
    const [first] = slotsOfBlock(block);
    return Array.from({ length: BLOCK_SLOTS }, (_, i) => totalsOf(this.#totals, [[first + i, first + i]]));
  }

  /** Lists the records of `slots`. Returns null if cancelled. */
  list(slots: SlotRanges, pace: ScanPace): Promise<RecordListing | null> {
    return listRecords(this.#source, slots, pace);
  }

  close(): Promise<void> {
    return this.#snapshot.close();
  }
}
