/** Drives one state machine on a simulated engine, with apply rounds controlled by the test. */

import { Table } from '../../../../../src/kv/storage/store/format/key-layout.ts';
import {
  decodeEvents,
  encodeCommand,
  type KvCommand,
  type KvResult,
  KvStateMachine,
} from '../../../../../src/kv/storage/store/index.ts';
import { TotalsTable } from '../../../../../src/kv/storage/store/state/totals-table.ts';
import {
  type EngineOp,
  type EngineRange,
  type EngineRow,
  type EngineSnapshot,
  EntryKind,
  index,
  type StateEngine,
  term,
  type ViewableRows,
} from '../../../../../src/raft/index.ts';
import { snapshotWith } from '../../../../../src/raft/sorted-rows.ts';
import { SLOT_COUNT } from '../../../../../src/shardctrl/index.ts';
import { SimEngines } from '../../../../support/engine/sim-engine.ts';

/** Buffers the rows of the current apply round, as the Raft runtime does. */
class RoundRows implements ViewableRows {
  readonly #engine: StateEngine;
  readonly #open = new Map<string, EngineOp>();
  #views: ((snapshot: EngineSnapshot | null) => void)[] = [];

  constructor(engine: StateEngine) {
    this.#engine = engine;
  }

  get(key: Uint8Array): Buffer | undefined {
    const op = this.#open.get(Buffer.from(key).toString('latin1'));
    if (op === undefined) return this.#engine.get(key);
    return op.value === null ? undefined : Buffer.from(op.value);
  }

  peek(key: Uint8Array): Buffer | undefined {
    return this.get(key);
  }

  put(key: Uint8Array, value: Uint8Array): void {
    this.#open.set(Buffer.from(key).toString('latin1'), { key, value });
  }

  delete(key: Uint8Array): void {
    this.#open.set(Buffer.from(key).toString('latin1'), { key, value: null });
  }

  view(taken: (snapshot: EngineSnapshot | null) => void): void {
    this.#views.push(taken);
  }

  snapshotRange({ reverse }: EngineRange): EngineSnapshot {
    return snapshotWith([...this.#open.values()], this.#engine.snapshot(reverse));
  }

  async writeNow(): Promise<void> {
    const ops = [...this.#open.values()];
    this.#open.clear();
    await this.#engine.write(ops);
    for (const taken of this.#views.splice(0)) taken(this.#engine.snapshot());
  }
}

const ENGINE = 'shard';
const ALL_ROWS = { gte: Buffer.from([0]), lt: Buffer.from([0xff]) };

export class Machine {
  readonly engines = new SimEngines();
  machine = new KvStateMachine();
  engine!: StateEngine;
  #rows!: RoundRows;
  #index = 0;
  /** The timestamp of the next entry. */
  nowMs = 1_000_000;

  static async create(): Promise<Machine> {
    const shard = new Machine();
    await shard.#open();
    return shard;
  }

  async #open(): Promise<void> {
    this.engine = await this.engines.open(ENGINE);
    this.#rows = new RoundRows(this.engine);
    this.machine = new KvStateMachine();
    await this.machine.open(this.engine, this.#rows);
  }

  get index(): number {
    return this.#index;
  }

  applyBytes(data: Uint8Array): KvResult {
    const refusal = this.machine.screen(data);
    if (refusal !== null) return refusal;
    this.#index++;
    return this.machine.apply({ term: term(1), index: index(this.#index), kind: EntryKind.Command, data });
  }

  /** Does the local work that must precede the entry, as the applier does. */
  async prepare(data: Uint8Array): Promise<void> {
    if (this.machine.unowned.marked.isEmpty || this.machine.screen(data) !== null) return;
    await this.endRound();
    const entry = { term: term(1), index: index(this.#index + 1), kind: EntryKind.Command, data };
    for (let work = this.machine.prepare(entry); work !== null; work = this.machine.prepare(entry)) await work;
  }

  /** Deletes unowned rows, in steps of two rows. */
  async sweep(steps = Number.POSITIVE_INFINITY): Promise<void> {
    const { unowned, sweeper } = this.machine;
    for (let i = 0; i < steps && unowned.phase === 'deleting'; i++) await sweeper.step({ rows: 2, bytes: 1_000 });
  }

  /** Returns the rows that a snapshot would hold. */
  async #replicatedRows(): Promise<EngineRow[]> {
    const rows = await this.engine.range(ALL_ROWS);
    return rows.filter(this.machine.snapshotFilter());
  }

  /** Applies, without closing the round. */
  apply(command: KvCommand): KvResult {
    return this.applyBytes(encodeCommand(command, this.nowMs));
  }

  /** Ends the round and writes its rows to the engine. */
  async endRound(): Promise<void> {
    this.machine.endRound();
    this.machine.endBatch();
    await this.#rows.writeNow();
  }

  /** Applies a command in a round of its own. */
  async run(command: KvCommand): Promise<KvResult> {
    await this.prepare(encodeCommand(command, this.nowMs));
    const result = this.apply(command);
    await this.endRound();
    return result;
  }

  /** Counts the lines of `dump` other than the events of the change history, which only grows. */
  async countRows(): Promise<number> {
    return (await this.dump()).filter((line) => !line.startsWith('{')).length;
  }

  /** Reloads the state machine from its rows. */
  async reopen(): Promise<void> {
    await this.engine.close();
    await this.#open();
  }

  /** Copies the rows of `other` to a new engine, as a snapshot would. Its round must be closed. */
  static async restoredFrom(other: Machine): Promise<Machine> {
    const shard = new Machine();
    shard.engine = await shard.engines.open(ENGINE);
    await shard.engine.write(await other.#replicatedRows());
    await shard.reopen();
    shard.#index = other.#index;
    return shard;
  }

  /** Starts the fork of the last entry from a copy of the current rows. */
  async fork(): Promise<Machine> {
    const fork = this.machine.takeFork()!;
    const child = await Machine.restoredFrom(this);
    // Unlike a snapshot, a checkpoint includes unowned rows.
    await child.engine.write(await this.engine.range(ALL_ROWS));
    await fork.prepare(child.engine, child.#rows, async () => {});
    await child.#rows.writeNow();
    await child.reopen();
    child.#index = fork.index;
    return child;
  }

  /** Returns the replicated rows in hexadecimal. Totals and events are decoded, as their rows depend on the rounds. */
  async dump(): Promise<string[]> {
    const rows = await this.#replicatedRows();
    const blocks = rows.filter(({ key }) => key[0] === Table.Totals);
    const journal = rows.filter(({ key }) => key[0] === Table.TotalsJournal);
    const others = rows.filter(
      (row) => !blocks.includes(row) && !journal.includes(row) && row.key[0] !== Table.History,
    );
    const totals = new TotalsTable();
    totals.open(blocks, journal);
    const lines = others.map(({ key, value }) => `${key.toString('hex')}=${value.toString('hex')}`);
    for (let slot = 0; slot < SLOT_COUNT; slot++) {
      if (totals.isEmpty(slot)) continue;
      const digest = [...totals.digest.subarray(slot * 4, slot * 4 + 4)];
      lines.push(
        `totals ${slot}=${[totals.keys[slot], totals.bytes[slot], totals.idempotency[slot], ...digest].join(' ')}`,
      );
    }
    const { history } = this.machine;
    for (let after: number | null = history.floor; after !== null;) {
      const page = history.read(after, Number.POSITIVE_INFINITY);
      for (const event of decodeEvents(page.events)) if (event.index > after) lines.push(JSON.stringify(event));
      after = page.through;
    }
    return lines;
  }
}
