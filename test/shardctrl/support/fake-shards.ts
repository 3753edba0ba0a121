/**
 * In-memory shards that follow the guards table in docs/design/migration.md. After every command they check that at
 * most one shard serves each slot and that it has every acknowledged write.
 */

import type { GroupId } from '../../../src/raft/index.ts';
import {
  containsSlot,
  eachSlot,
  intersectSlots,
  MoveOutcome,
  type SlotCommand,
  type SlotRanges,
  type SlotResponse,
  SlotState,
  type SlotTotals,
} from '../../../src/shardctrl/index.ts';

interface FakeRecord {
  readonly revision: number;
  readonly value: number;
}

/** The latest change of a key while its slot was exported. */
interface DirtyKey {
  readonly order: number;
  readonly revision: number;
}

/** A null `record` is a deletion. */
interface PageEntry {
  readonly revision: number;
  readonly record: FakeRecord | null;
}
export type FakePage = ReadonlyMap<number, Map<string, PageEntry>>;

/** Maps are created lazily, since most slots stay empty. */
class FakeSlot {
  state: SlotState = SlotState.None;
  move = 0;
  floor = 0;
  outcome: MoveOutcome = MoveOutcome.Open;
  round = 0;
  fenced = 0;
  #records: Map<string, FakeRecord> | null = null;
  #dirtyKeys: Map<string, DirtyKey> | null = null;
  #tombstones: Map<string, number> | null = null;

  get isEmpty(): boolean {
    return this.#records === null || this.#records.size === 0;
  }

  get records(): Map<string, FakeRecord> {
    this.#records ??= new Map();
    return this.#records;
  }

  get dirtyKeys(): Map<string, DirtyKey> {
    this.#dirtyKeys ??= new Map();
    return this.#dirtyKeys;
  }

  /** Revisions of removals seen by an import. */
  get tombstones(): Map<string, number> {
    this.#tombstones ??= new Map();
    return this.#tombstones;
  }
}

/** One slot's response to a command, and the command's effect on it. */
interface Verdict {
  readonly response: SlotResponse;
  readonly effect: ((slot: FakeSlot) => void) | null;
}

const respond = (response: SlotResponse, effect: ((slot: FakeSlot) => void) | null = null): Verdict => ({
  response,
  effect,
});
const OK: SlotResponse = { kind: 'ok' };
const STALE: SlotResponse = { kind: 'stale' };

class FakeShard {
  readonly id: GroupId;
  readonly initialSlots: SlotRanges;
  /** Created on first use. Other slots are empty and in their initial state. */
  readonly slots = new Map<number, FakeSlot>();
  /** While false, the shard can hold only its initial slots. */
  hasImported = false;
  revision = 0;
  index = 0;
  /** Sequence number of the latest dirty key. */
  dirtySequence = 0;

  constructor(id: GroupId, initialSlots: SlotRanges) {
    this.initialSlots = initialSlots;
    this.id = id;
  }

  slot(number: number): FakeSlot {
    let slot = this.slots.get(number);
    if (slot === undefined) {
      slot = new FakeSlot();
      slot.state = this.stateOf(number);
      this.slots.set(number, slot);
    }
    return slot;
  }

  stateOf(number: number): SlotState {
    return this.slots.get(number)?.state ?? (containsSlot(this.initialSlots, number) ? SlotState.Own : SlotState.None);
  }

  serves(number: number): boolean {
    const state = this.stateOf(number);
    return state === SlotState.Own || state === SlotState.Exporting;
  }

  totals(slots: SlotRanges): SlotTotals {
    let [keys, digest] = [0, 0];
    for (const number of eachSlot(slots)) {
      for (const [key, record] of this.slots.get(number)?.records ?? []) {
        keys++;
        digest += hash(`${number}/${key}/${record.revision}/${record.value}`);
      }
    }
    return { keys, bytes: keys * 10, digest: digest.toString(16).padStart(32, '0'), idempotencyRecords: 0 };
  }
}

/** FNV-1a: sums of a few thousand stay exact. */
function hash(text: string): number {
  let h = 0x811c9dc5;
  for (let i = 0; i < text.length; i++) h = Math.imul(h ^ text.charCodeAt(i), 0x01000193);
  return h >>> 0;
}

export class FakeShards {
  readonly all = new Map<GroupId, FakeShard>();
  /** Acknowledged writes: slot → key → value. */
  readonly acknowledged = new Map<number, Map<string, number>>();
  /** Event trace, shown on failure. */
  readonly trace: string[] = [];
  nowMs: () => number = () => 0;

  shard(id: GroupId): FakeShard {
    const shard = this.all.get(id);
    if (shard === undefined) throw new Error(`no shard s${id}`);
    return shard;
  }

  create(id: GroupId, slots: SlotRanges = []): void {
    this.all.set(id, new FakeShard(id, slots));
  }

  /** Writes a key, or deletes it if `value` is null. Returns false if no shard serves the slot. */
  write(number: number, key: string, value: number | null): boolean {
    const shard = [...this.all.values()].find((one) => one.serves(number));
    if (shard === undefined) return false;
    const slot = shard.slot(number);
    shard.revision++;
    if (slot.state === SlotState.Exporting) {
      slot.dirtyKeys.set(key, { order: ++shard.dirtySequence, revision: shard.revision });
    }
    const known = this.acknowledged.get(number) ?? new Map<string, number>();
    this.acknowledged.set(number, known);
    if (value === null) {
      slot.records.delete(key);
      known.delete(key);
    } else {
      slot.records.set(key, { revision: shard.revision, value });
      known.set(key, value);
    }
    return true;
  }

  /** Applies a command to all of its slots or to none. */
  command(id: GroupId, command: SlotCommand): SlotResponse {
    const shard = this.shard(id);
    shard.index++;
    const totals = command.kind === 'install' ? shard.totals(command.slots) : NO_RECEIPT;
    const verdicts = [...eachSlot(command.slots)].map((number) => ({
      number,
      ...this.#evaluate(shard, number, command, totals),
    }));
    const first = verdicts[0]!;
    const dissent = verdicts.find((verdict) => verdict.response.kind !== first.response.kind);
    if (dissent !== undefined) return dissent.effect === null ? dissent.response : first.response;
    const effects = verdicts.filter((verdict) => verdict.effect !== null);
    for (const { number, effect } of effects) effect!(shard.slot(number));
    if (effects.length > 0) {
      this.#record(`s${id} ${command.kind} ${command.move} [${command.slots.join(' ')}]`);
      this.#check(command.slots);
    }
    if (first.response.kind === 'frozen') {
      const receipt = {
        ...shard.totals(command.slots),
        revision: shard.revision,
        clockMs: this.nowMs(),
        index: shard.index,
      };
      return { kind: 'frozen', receipt };
    }
    if (first.response.kind === 'installed') {
      if (command.kind === 'install') shard.revision = Math.max(shard.revision, command.revision);
      return { kind: 'installed', index: shard.index, totals: shard.totals(command.slots) };
    }
    return first.response;
  }

  #evaluate(shard: FakeShard, number: number, command: SlotCommand, totals: SlotTotals): Verdict {
    const slot = shard.slot(number);
    const { state, move, floor, outcome } = slot;
    const m = command.move;
    const exporting = (state === SlotState.Exporting || state === SlotState.Frozen) && move === m;
    switch (command.kind) {
      case 'begin_export':
        if (exporting) return respond(OK);
        if (floor === m && outcome === MoveOutcome.Undone) return respond({ kind: 'undone' });
        if (m <= floor) return respond(STALE);
        if (state !== SlotState.Own) return respond({ kind: 'busy' });
        return respond(OK, (it) => {
          it.dirtyKeys.clear();
          Object.assign(it, { state: SlotState.Exporting, move: m, floor: m, outcome: MoveOutcome.Open, round: 0 });
        });
      case 'freeze':
        if (!exporting) return respond(STALE);
        if (state === SlotState.Frozen && slot.round === command.round) return respond(FROZEN);
        if (command.round <= slot.round) return respond({ kind: 'round_over' });
        return respond(FROZEN, (it) => Object.assign(it, { state: SlotState.Frozen, round: command.round }));
      case 'install': {
        if (floor === m && outcome === MoveOutcome.Installed) return respond(INSTALLED);
        if (floor === m && outcome === MoveOutcome.Aborted) return respond({ kind: 'aborted' });
        if (state !== SlotState.Importing || move !== m) return respond(STALE);
        if (command.round <= slot.fenced) return respond({ kind: 'round_over' });
        if (totals.digest !== command.digest) return respond({ kind: 'mismatch', totals });
        return respond(INSTALLED, (it) => Object.assign(it, { state: SlotState.Own, outcome: MoveOutcome.Installed }));
      }
      case 'abort_import':
        if (floor === m && outcome === MoveOutcome.Aborted) return respond({ kind: 'aborted' });
        if (floor === m && outcome === MoveOutcome.Installed) return respond(INSTALLED);
        if ((state === SlotState.Importing && move === m) || (state === SlotState.None && m > floor)) {
          return respond({ kind: 'aborted' }, (it) => {
            it.records.clear();
            it.tombstones.clear();
            Object.assign(it, { state: SlotState.None, move: 0, floor: m, outcome: MoveOutcome.Aborted });
          });
        }
        return respond(m < floor ? STALE : { kind: 'busy' });
      case 'unfreeze':
        if (exporting || (state === SlotState.Own && m > floor)) {
          return respond(OK, (it) =>
            Object.assign(it, { state: SlotState.Own, move: 0, floor: m, outcome: MoveOutcome.Undone }),
          );
        }
        if (floor === m && outcome === MoveOutcome.Undone) return respond(OK);
        return respond(m < floor ? { kind: 'ended' } : { kind: 'busy' });
      case 'release':
        if (state === SlotState.Frozen && move === m) {
          return respond(OK, (it) => Object.assign(it, { state: SlotState.None, move: 0, outcome: MoveOutcome.Given }));
        }
        if (floor === m && outcome === MoveOutcome.Given) return respond(OK);
        return respond(m < floor ? { kind: 'ended' } : STALE);
      case 'fence':
        if (floor === m && outcome === MoveOutcome.Installed) return respond(INSTALLED);
        if (floor === m && outcome === MoveOutcome.Aborted) return respond({ kind: 'aborted' });
        if (state !== SlotState.Importing || move !== m) return respond(STALE);
        return command.round > slot.fenced
          ? respond(OK, (it) => Object.assign(it, { fenced: command.round }))
          : respond(OK);
      case 'thaw':
        if (!exporting) return respond(STALE);
        if (state === SlotState.Frozen && slot.round === command.round) {
          return respond(THAWED, (it) => Object.assign(it, { state: SlotState.Exporting }));
        }
        return respond(command.round <= slot.round ? THAWED : STALE);
    }
  }

  /** All records, or the changes after `since`. Null if the shard is not exporting these slots under this move. */
  page(from: GroupId, move: number, slots: SlotRanges, since: number | null): FakePage | null {
    const shard = this.shard(from);
    const page = new Map<number, Map<string, PageEntry>>();
    for (const number of eachSlot(slots)) {
      const slot = shard.slot(number);
      if (slot.move !== move || (slot.state !== SlotState.Frozen && slot.state !== SlotState.Exporting)) return null;
      const entries = new Map<string, PageEntry>();
      page.set(number, entries);
      if (since === null) {
        for (const [key, record] of slot.records) entries.set(key, { revision: record.revision, record });
        continue;
      }
      for (const [key, { order, revision }] of slot.dirtyKeys) {
        if (order > since) entries.set(key, { revision, record: slot.records.get(key) ?? null });
      }
    }
    return page;
  }

  dirtyAfter(from: GroupId, slots: SlotRanges, sequence: number): number {
    const dirtyKeys = [...eachSlot(slots)].flatMap((number) => [...this.shard(from).slot(number).dirtyKeys.values()]);
    return dirtyKeys.filter(({ order }) => order > sequence).length;
  }

  /** Returns the rejection, or null if the page was merged. */
  mergePage(to: GroupId, move: number, page: FakePage): SlotResponse | null {
    const shard = this.shard(to);
    shard.hasImported = true;
    for (const number of page.keys()) {
      const slot = shard.slot(number);
      const joins = slot.state === SlotState.Importing && slot.move === move;
      const opens = slot.state === SlotState.None && slot.isEmpty && move > slot.floor;
      const isIn = slot.floor === move && slot.outcome === MoveOutcome.Installed;
      if (isIn) return null;
      if (joins || opens) continue;
      if (slot.floor === move && slot.outcome === MoveOutcome.Aborted) return { kind: 'aborted' };
      return move > slot.floor ? { kind: 'busy' } : STALE;
    }
    for (const [number, entries] of page) {
      const slot = shard.slot(number);
      if (slot.state === SlotState.None) {
        Object.assign(slot, { state: SlotState.Importing, move, floor: move, outcome: MoveOutcome.Open, fenced: 0 });
        slot.tombstones.clear();
      }
      for (const [key, { revision, record }] of entries) {
        if (revision <= Math.max(slot.records.get(key)?.revision ?? 0, slot.tombstones.get(key) ?? 0)) continue;
        if (record !== null) slot.records.set(key, record);
        else {
          slot.records.delete(key);
          slot.tombstones.set(key, revision);
        }
      }
    }
    this.#record(`s${to} page ${move}`);
    return null;
  }

  purge(id: GroupId, move: number, slots: SlotRanges): void {
    const shard = this.all.get(id);
    if (shard === undefined) return;
    for (const number of eachSlot(slots)) {
      const slot = shard.slot(number);
      if (slot.state !== SlotState.None || slot.floor !== move) continue;
      slot.records.clear();
    }
    this.#record(`s${id} purged ${move}`);
  }

  isPurged(id: GroupId, slots: SlotRanges): boolean {
    const shard = this.shard(id);
    return [...eachSlot(slots)].every((number) => {
      const slot = shard.slot(number);
      return slot.state === SlotState.None && slot.isEmpty;
    });
  }

  #record(what: string): void {
    this.trace.push(`${this.nowMs()} ${what}`);
  }

  #check(slots: SlotRanges): void {
    const shards = [...this.all.values()].filter(
      (shard) => shard.hasImported || intersectSlots(shard.initialSlots, slots).length > 0,
    );
    for (const number of eachSlot(slots)) {
      const serving = shards.filter((shard) => shard.serves(number));
      if (serving.length > 1)
        this.#fail(`slot ${number} is served by ${serving.map((shard) => `s${shard.id}`).join(' and ')}`);
      if (serving.length === 1) this.checkData(serving[0]!, number);
      if (serving.length === 0 && !shards.some((shard) => shard.stateOf(number) === SlotState.Frozen))
        this.#fail(`nobody holds slot ${number} any more`);
    }
  }

  checkData(shard: FakeShard, number: number): void {
    const slot = shard.slots.get(number);
    const known = this.acknowledged.get(number);
    if (known === undefined && slot?.isEmpty !== false) return;
    const records = slot?.records;
    for (const [key, value] of known ?? []) {
      if (records?.get(key)?.value !== value) this.#fail(`s${shard.id} lost ${key} of slot ${number}`);
    }
    if ((records?.size ?? 0) !== (known?.size ?? 0))
      this.#fail(`s${shard.id} has keys in slot ${number} that were deleted`);
  }

  #fail(what: string): never {
    throw new Error(`${what}; ${this.trace.slice(-40).join('; ')}`);
  }
}

const NO_RECEIPT = { keys: 0, bytes: 0, digest: '', idempotencyRecords: 0, revision: 0, clockMs: 0, index: 0 };
/** Placeholders; `command` fills in the receipts. */
const FROZEN: SlotResponse = { kind: 'frozen', receipt: NO_RECEIPT };
const THAWED: SlotResponse = { kind: 'thawed' };
const INSTALLED: SlotResponse = { kind: 'installed', index: 0, totals: NO_RECEIPT };
