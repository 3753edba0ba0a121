import { describe, expect, it } from 'vitest';
import { encodeCommand, type KvCommand, type KvResult } from '../../../../src/kv/storage/store/index.ts';
import { type Entry, EntryKind, index, term } from '../../../../src/raft/index.ts';
import type { SlotRanges } from '../../../../src/shardctrl/index.ts';
import { EVERYTHING, put } from '../../../kv/storage/store/support/commands.ts';
import { Machine } from '../../../kv/storage/store/support/machine.ts';
import { exportAll, HANDOFF, keysIn } from '../../../kv/storage/store/support/moves.ts';
import { CommandChecker } from './command-checker.ts';

const SLOTS: SlotRanges = [[0, 60]];
const MOVE = 7;
const KEY = keysIn(SLOTS, 1)[0]!;

type Tamper = (result: KvResult, command: KvCommand) => KvResult;

/** Creates checked replicas whose results can be tampered with. */
class Fixture {
  readonly violations: string[] = [];
  readonly #commandChecker = new CommandChecker((what) => this.violations.push(what));

  async replica(group: number, tamper: Tamper = (result) => result): Promise<Replica> {
    const shard = await Machine.create();
    this.#commandChecker.opened(shard.machine, `g${group}-1`);
    return new Replica(shard, this.#commandChecker, tamper);
  }

  get checked(): number {
    return this.#commandChecker.checked;
  }
}

class Replica {
  readonly shard: Machine;
  readonly #commandChecker: CommandChecker;
  readonly #tamper: Tamper;

  constructor(shard: Machine, commandChecker: CommandChecker, tamper: Tamper) {
    this.shard = shard;
    this.#commandChecker = commandChecker;
    this.#tamper = tamper;
  }

  async run(...commands: KvCommand[]): Promise<KvResult> {
    let result: KvResult | null = null;
    for (const command of commands) {
      const { shard } = this;
      const data = encodeCommand(command, shard.nowMs);
      await shard.prepare(data);
      const entry: Entry = { term: term(1), index: index(shard.index + 1), kind: EntryKind.Command, data };
      result = this.#commandChecker.applied(shard.machine, entry, () => this.#tamper(shard.applyBytes(data), command));
      await shard.endRound();
    }
    return result!;
  }
}

const step = (kind: 'begin_export' | 'abort_import' | 'unfreeze' | 'release', move = MOVE): KvCommand =>
  ({ kind, move, slots: SLOTS }) as KvCommand;
const freezing = (round: number, move = MOVE): KvCommand => ({ kind: 'freeze', move, round, slots: SLOTS });
const thaw = (round: number): KvCommand => ({ kind: 'thaw', move: MOVE, round, slots: SLOTS });
const init: KvCommand = { kind: 'init', slots: EVERYTHING };
const exporting = [init, put(KEY, 'value'), step('begin_export')] as const;

const returning =
  (kind: KvCommand['kind'], fake: KvResult): Tamper =>
  (result, command) =>
    command.kind === kind ? fake : result;

describe('CommandChecker', () => {
  it('accepts a full move with rejections, duplicates, a thaw and an abort', async () => {
    const fixture = new Fixture();
    const source = await fixture.replica(1);
    await source.run(...exporting, ...exporting, step('begin_export', MOVE - 1), freezing(1), freezing(1), thaw(1));
    await source.run(put(KEY, 'later'), freezing(1), freezing(2), put(KEY, 'rejected'), thaw(1));
    const records = (await exportAll(source.shard, SLOTS)).flat();
    const target = await fixture.replica(2);
    const page = (move: number): KvCommand => ({ kind: 'page', move, slots: SLOTS, records });
    await target.run(page(MOVE - 1), step('abort_import', MOVE - 1), page(MOVE - 1));
    await target.run(page(MOVE), { kind: 'fence', move: MOVE, round: 1, slots: SLOTS });
    const { digest } = target.shard.machine.slotTotals(SLOTS);
    const install = {
      kind: 'install',
      move: MOVE,
      slots: SLOTS,
      digest,
      revision: 9,
      clockMs: 1,
      handoff: HANDOFF,
    } as const;
    await target.run({ ...install, round: 1 }, { ...install, round: 2, digest: '00'.repeat(16) });
    expect((await target.run({ ...install, round: 2 }, { ...install, round: 2 }, page(MOVE))).kind).toBe('ok');
    await source.run(step('release'), step('release'), step('unfreeze'));
    await source.run(step('release'), page(MOVE + 1));
    expect(fixture.violations).toEqual([]);
    expect(fixture.checked).toBe(30);
  });

  it.each<[string, Tamper, KvCommand]>([
    ['a rejected step reported as accepted', returning('freeze', { kind: 'ok' }), freezing(1, MOVE + 1)],
    ['an accepted step reported as rejected', returning('freeze', { kind: 'stale' }), freezing(1)],
    ['the wrong kind of rejection', returning('begin_export', { kind: 'busy' }), step('begin_export', MOVE - 1)],
  ])('detects %s', async (_, tamper, command) => {
    const fixture = new Fixture();
    const source = await fixture.replica(1, (result, each) => (each === command ? tamper(result, each) : result));
    await source.run(...exporting);
    expect(fixture.violations).toEqual([]);
    await source.run(command);
    expect(fixture.violations).toHaveLength(1);
    expect(fixture.violations[0]).toMatch(/^guards table: s1 at index 4: .* returned \w+, expected \w+/);
  });

  it('detects a write accepted in a frozen slot', async () => {
    const fake: KvResult = { kind: 'stored', created: false, revision: 2, version: 2 };
    const fixture = new Fixture();
    const source = await fixture.replica(1, (result) => (result.kind === 'not_serving' ? fake : result));
    await source.run(...exporting, freezing(1), put(KEY, 'late'));
    expect(fixture.violations).toEqual([expect.stringContaining('which is frozen, returned stored')]);
  });

  it('detects a read from a slot that is not served', async () => {
    const violations: string[] = [];
    const commandChecker = new CommandChecker((what) => violations.push(what));
    const shard = await Machine.create();
    for (const command of exporting) await shard.run(command);
    const { machine } = shard;
    const key = Buffer.from(KEY);
    const served = commandChecker.read(machine, key, machine.lookup(key));
    expect(served.kind).toBe('found');
    for (const command of [freezing(1), step('release')]) await shard.run(command);
    const refused = commandChecker.read(machine, key, machine.lookup(key));
    expect(refused.kind).toBe('not_serving');
    expect(violations).toEqual([]);
    commandChecker.read(machine, key, served);
    expect(violations).toEqual([expect.stringContaining('returned found')]);
  });

  it('detects an Install with a different digest', async () => {
    const fake: KvResult = {
      kind: 'installed',
      index: 1,
      totals: { keys: 0, bytes: 0, digest: '', idempotencyRecords: 0 },
    };
    const fixture = new Fixture();
    const target = await fixture.replica(2, returning('install', fake));
    const digest = 'ab'.repeat(16);
    await target.run({ kind: 'page', move: MOVE, slots: SLOTS, records: [] });
    await target.run({
      kind: 'install',
      move: MOVE,
      round: 1,
      slots: SLOTS,
      digest,
      revision: 0,
      clockMs: 0,
      handoff: HANDOFF,
    });
    expect(fixture.violations).toEqual([expect.stringContaining('returned installed, but digests differ')]);
  });

  it('detects a reused revision', async () => {
    const fake: KvResult = { kind: 'stored', created: false, revision: 1, version: 2 };
    const fixture = new Fixture();
    const shard = await fixture.replica(1, (result) => (result.kind === 'stored' && !result.created ? fake : result));
    await shard.run(init, put(KEY, 'a'), put(KEY, 'b'));
    expect(fixture.violations).toEqual([expect.stringContaining('a write was given revision 1 after 1')]);
  });

  it('detects a slot state that differs from the model', async () => {
    const fixture = new Fixture();
    const source = await fixture.replica(1);
    await source.run(...exporting);
    await source.shard.run(freezing(1)); // bypasses the checker
    await source.run(freezing(2));
    expect(fixture.violations).toHaveLength(1);
  });

  it('compares replicas with the first, and handles one restored from a snapshot', async () => {
    const fixture = new Fixture();
    const first = await fixture.replica(1);
    await first.run(...exporting);
    const second = await fixture.replica(1, returning('freeze', { kind: 'stale' }));
    await second.run(...exporting);
    await first.run(freezing(1));
    expect(fixture.violations).toEqual([]);
    await second.run(freezing(1));
    expect(fixture.violations).toEqual([
      expect.stringMatching(/returned \{"kind":"stale"\} here, .*"frozen".* elsewhere/),
    ]);
    // A replica that was given the state at index 4, and is the first to apply the next entry.
    const third = await fixture.replica(1);
    for (const command of [...exporting, freezing(1)]) await third.shard.run(command);
    await third.run(step('release'));
    expect(fixture.violations).toHaveLength(1);
  });
});
