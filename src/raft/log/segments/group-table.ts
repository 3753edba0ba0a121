/**
 * The log's in-memory index: each group's state and the location of its entries. Writing and recovery apply records
 * through the same code, so they cannot diverge.
 *
 * A hole is a corrupt region where records may have been lost. Per-group sequence numbers show which groups it
 * affected. An affected group is still intact if later records supersede everything it may have lost.
 */
import { type HardState, index, NO_MEMBERS, type Term, term } from '../../core/index.ts';
import type { SnapshotRecord } from '../../ports.ts';
import { dropThrough, type Extent, placeExtent, truncateAfter } from './extents.ts';
import { type GroupDigest, NO_GROUPS, withGroup, withoutGroup } from './group-digest.ts';
import {
  type GroupStateBody,
  type Position,
  readEntriesRange,
  readHardStateBody,
  readPosition,
  readSnapshotBody,
  readStateBody,
} from './record-bodies.ts';
import { RECORD_HEADER_BYTES, RecordType, type RecordView } from './record-codec.ts';
import { copyBodies } from './recovered-bodies.ts';

const NO_HARD_STATE: HardState = { term: 0 as Term, vote: 0, commit: index(0) };
const NO_SNAPSHOT: SnapshotRecord = { index: index(0), term: term(0), conf: NO_MEMBERS, engine: '' };

/** The parts of a group's state that were rewritten after it lost records. */
interface Rewritten {
  hardState: boolean;
  base: boolean;
  /** First index of the rewritten entries. */
  from: number;
}

export interface GroupState {
  readonly group: number;
  seq: number;
  hardState: HardState;
  snapshot: SnapshotRecord;
  compacted: Position;
  last: number;
  extents: Extent[];
  /** A hole follows the group's latest record, so a newer one may be lost. */
  suspect: boolean;
  rewritten: Rewritten | null;
  corruption: string | null;
}

/** Location of the batch that holds a record. */
export interface RecordPlace {
  readonly segment: number;
  readonly offset: number;
  /** Retain entry bodies, for recovery. */
  readonly keepBodies: boolean;
}

export class GroupTable {
  readonly groups = new Map<number, GroupState>();
  /** Bytes of records with live entries, by segment. */
  readonly liveBytes = new Map<number, number>();
  #digest = NO_GROUPS;
  #lastHole: string | null = null;
  /** Extents, by group, whose bodies still point into the segment being read. */
  readonly #read = new Map<number, Extent[]>();

  get digest(): GroupDigest {
    return this.#digest;
  }

  get liveBytesTotal(): number {
    let sum = 0;
    for (const bytes of this.liveBytes.values()) sum += bytes;
    return sum;
  }

  /** The sequence number for the next record of `group`, which is about to be written at `place`. */
  nextSeq(group: number, place: RecordPlace): number {
    return seqAfter(this.groups.get(group)?.seq ?? firstSeq(place) - 1);
  }

  /** Notes that records may have been lost at the current position. */
  hole(reason: string): void {
    this.#lastHole = reason;
    for (const state of this.groups.values()) state.suspect = true;
  }

  apply(record: RecordView, place: RecordPlace): void {
    const state = this.groups.get(record.group);
    if (record.type === RecordType.State) {
      this.#applyState(state ?? this.#create(record), record);
      return;
    }
    if (state === undefined) {
      this.#applyFirst(record, place);
      return;
    }
    if (record.seq !== seqAfter(state.seq)) this.#markLoss(state);
    state.suspect = false;
    state.seq = record.seq;
    this.#applyTo(state, record, place);
  }

  /**
   * Applies a record of an unknown group. A group begins with a snapshot whose sequence number follows from its
   * position. Any other record shows that the group's beginning was lost.
   */
  #applyFirst(record: RecordView, place: RecordPlace): void {
    const created = record.type === RecordType.Snapshot && record.seq === firstSeq(place);
    if (record.type === RecordType.Removed) return;
    const state = this.#create(record);
    if (!created) this.#markLoss(state);
    this.#applyTo(state, record, place);
  }

  #applyTo(state: GroupState, record: RecordView, place: RecordPlace): void {
    switch (record.type) {
      case RecordType.Entries:
        this.#appendEntries(state, record, place);
        return;
      case RecordType.Moved:
        this.#place(state, record, place);
        return;
      case RecordType.HardState:
        state.hardState = readHardStateBody(record.body);
        if (state.rewritten !== null) state.rewritten.hardState = true;
        return;
      case RecordType.Truncate:
        this.#truncate(state, record.body.readDoubleLE(0));
        return;
      case RecordType.Snapshot:
        this.#applySnapshot(state, readSnapshotBody(record.body));
        return;
      case RecordType.Compacted:
        this.#compact(state, readPosition(record.body));
        return;
      case RecordType.Removed:
        this.#drop(state);
        return;
      case RecordType.State:
        return;
      default:
        record.type satisfies never;
    }
  }

  #create(record: RecordView): GroupState {
    const state: GroupState = {
      group: record.group,
      seq: record.seq,
      hardState: NO_HARD_STATE,
      snapshot: NO_SNAPSHOT,
      compacted: { index: index(0), term: term(0) },
      last: 0,
      extents: [],
      suspect: false,
      rewritten: null,
      corruption: null,
    };
    this.groups.set(record.group, state);
    this.#digest = withGroup(this.#digest, record.group);
    return state;
  }

  /** Adds a corrupt group whose records are all lost. */
  createLost(group: number, reason: string): void {
    this.#create({ type: RecordType.State, group, seq: 0, at: 0, body: Buffer.alloc(0) }).corruption = reason;
  }

  #drop(state: GroupState): void {
    for (const extent of state.extents) this.#release(extent);
    this.groups.delete(state.group);
    this.#digest = withoutGroup(this.#digest, state.group);
  }

  /** Notes a gap in the group's sequence numbers. Nothing before it is trusted unless a later record rewrites it. */
  #markLoss(state: GroupState): void {
    state.rewritten = { hardState: false, base: false, from: Number.POSITIVE_INFINITY };
  }

  #applyState(state: GroupState, record: RecordView): void {
    const body: GroupStateBody = readStateBody(record.body);
    // A State record is a copy in a segment's preamble, so it repeats the latest sequence number instead of advancing
    // it.
    if (record.seq !== state.seq) this.#markLoss(state);
    state.seq = record.seq;
    state.suspect = false;
    state.hardState = body.hardState;
    state.snapshot = body.snapshot;
    state.corruption = body.corruption ?? state.corruption;
    if (state.rewritten !== null) {
      state.rewritten.hardState = true;
      state.rewritten.base = true;
    }
    this.#dropThrough(state, body.compacted.index);
    state.compacted = body.compacted;
    truncateAfter(state.extents, body.last, this.#release);
    state.last = body.last;
  }

  #appendEntries(state: GroupState, record: RecordView, place: RecordPlace): void {
    const { first, last } = readEntriesRange(record.body);
    if (first !== state.last + 1) {
      if (state.rewritten === null) this.#inconsistent(state, `entries from ${first} after ${state.last}`);
      else truncateAfter(state.extents, first - 1, this.#release);
    }
    if (state.rewritten !== null) state.rewritten.from = Math.min(state.rewritten.from, first);
    const extent = this.#extent(record, place, first, last);
    if (state.corruption === null) state.extents.push(extent);
    else this.#release(extent);
    state.last = last;
  }

  #place(state: GroupState, record: RecordView, place: RecordPlace): void {
    const { first, last } = readEntriesRange(record.body);
    const extent = this.#extent(record, place, first, last);
    if (state.corruption === null) placeExtent(state.extents, extent, this.#release);
    else this.#release(extent);
  }

  #extent(record: RecordView, place: RecordPlace, first: number, last: number): Extent {
    const bytes = RECORD_HEADER_BYTES + record.body.length;
    this.liveBytes.set(place.segment, (this.liveBytes.get(place.segment) ?? 0) + bytes);
    const body = place.keepBodies ? record.body : null;
    const extent = { segment: place.segment, offset: place.offset + record.at, bytes, first, last, body };
    if (place.keepBodies) this.#readOf(record.group).push(extent);
    return extent;
  }

  /** Copies the live bodies out of the segment just read, so that its buffer can be freed. */
  endSegment(): void {
    for (const extents of this.#read.values()) copyBodies(extents);
    this.#read.clear();
  }

  #readOf(group: number): Extent[] {
    return this.#read.getOrInsert(group, []);
  }

  readonly #release = (extent: Extent): void => {
    extent.body = null;
    const left = (this.liveBytes.get(extent.segment) ?? 0) - extent.bytes;
    // A segment without live bytes is deleted, so releasing an extent twice could delete entries that are still needed.
    if (left < 0) throw new Error(`invariant: segment ${extent.segment} has ${left} live bytes`);
    if (left > 0) this.liveBytes.set(extent.segment, left);
    else this.liveBytes.delete(extent.segment);
  };

  #dropThrough(state: GroupState, through: number): void {
    dropThrough(state.extents, through, this.#release);
  }

  #truncate(state: GroupState, last: number): void {
    if (last < state.compacted.index || last > state.last) {
      if (state.rewritten === null) this.#inconsistent(state, `truncated to ${last} of ${state.last}`);
    }
    truncateAfter(state.extents, last, this.#release);
    state.last = last;
    if (state.rewritten !== null) state.rewritten.from = Math.min(state.rewritten.from, last + 1);
  }

  #applySnapshot(state: GroupState, snapshot: SnapshotRecord): void {
    for (const extent of state.extents) this.#release(extent);
    state.extents = [];
    state.snapshot = snapshot;
    state.compacted = { index: snapshot.index, term: snapshot.term };
    state.last = snapshot.index;
    if (state.rewritten !== null) {
      state.rewritten.base = true;
      state.rewritten.from = snapshot.index + 1;
    }
  }

  #compact(state: GroupState, position: Position): void {
    if (position.index <= state.compacted.index) return;
    if (position.index > state.last && state.rewritten === null) {
      this.#inconsistent(state, `compacted to ${position.index}, beyond ${state.last}`);
    }
    this.#dropThrough(state, position.index);
    state.compacted = position;
  }

  #inconsistent(state: GroupState, what: string): void {
    state.corruption ??= `the log of group ${state.group} is inconsistent: ${what}`;
  }

  /** Decides which groups are corrupt. A corrupt group keeps its last known state but no entries. */
  finishRecovery(): void {
    for (const state of this.groups.values()) {
      state.corruption ??= this.#lossReason(state) ?? missingEntries(state);
      state.rewritten = null;
      state.suspect = false;
      if (state.corruption === null) continue;
      for (const extent of state.extents) this.#release(extent);
      state.extents = [];
    }
  }

  /**
   * Returns why the group may have lost records, or null if its vote, its snapshot and all of its entries were written
   * after the last loss.
   */
  #lossReason(state: GroupState): string | null {
    if (state.suspect) return this.#lastHole;
    if (state.rewritten === null) return null;
    const { hardState, base, from } = state.rewritten;
    const covered = state.last <= state.compacted.index || from <= state.compacted.index + 1;
    return hardState && base && covered ? null : (this.#lastHole ?? 'records of the group are missing');
  }
}

/** The first 2^20 segments get 2^32 sequence numbers each. At that rate safe integers would last only 128 TiB. */
const WIDE_SEGMENTS = 2 ** 20;
const WIDE = 2 ** 32;
/** Later segments get 2^28 each, enough for a default-sized segment plus one large batch. */
const NARROW = 2 ** 28;

/** Sequence numbers wrap around after about 1 PiB, to remain safe integers. They are only compared for equality. */
const SEQ_MODULUS = 2 ** 53;

const seqAfter = (seq: number): number => (seq + 1) % SEQ_MODULUS;

/**
 * Derives a new group's first sequence number from its log position. Positions grow faster than sequence numbers, so it
 * differs from any number still in the log for a removed group with the same id.
 */
function firstSeq({ segment, offset }: RecordPlace): number {
  const wide = Math.min(segment, WIDE_SEGMENTS);
  return seqAfter(((wide * WIDE + (segment - wide) * NARROW) % SEQ_MODULUS) + offset);
}

function missingEntries(state: GroupState): string | null {
  let next = state.compacted.index + 1;
  for (const extent of state.extents) {
    if (extent.first !== next) return `entries ${next} to ${extent.first - 1} are missing from the log`;
    next = extent.last + 1;
  }
  return next > state.last ? null : `entries ${next} to ${state.last} are missing from the log`;
}
