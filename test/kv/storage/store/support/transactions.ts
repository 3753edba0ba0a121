/** Builds the parts of transactions, and runs their commands on test shards. */
import { expect } from 'vitest';
import type { Compare, KvRecord, TxnOp } from '../../../../../src/kv/api/data/keys.ts';
import { decodeCommits } from '../../../../../src/kv/storage/store/format/event-codec.ts';
import {
  decodeEvents,
  type KvCommand,
  type KvResult,
  type MemberParts,
  NO_SHIFT,
  type TxnId,
  type TxnPart,
} from '../../../../../src/kv/storage/store/index.ts';
import { definitionOf } from '../../../../../src/kv/storage/store/registry.ts';
import { LEVEL_3, type SlotRanges, slotOfKey, slotsOf } from '../../../../../src/shardctrl/index.ts';
import { del, part } from './commands.ts';
import { Machine } from './machine.ts';

export const MIB = 1024 * 1024;
export const SOLO_ID: TxnId = { home: 1, index: 99 };
export const SHARED_ID: TxnId = { home: 1, index: 2, serial: 0 };

export const get = (key: string): TxnOp => ({ kind: 'get', key: Buffer.from(key) });
export const incr = (key: string): TxnOp => ({ ...del(key), kind: 'incr', by: 1n, ttlMs: 0 });
export const touch = (key: string, ttlMs: number): TxnOp => ({ ...del(key), kind: 'touch', ttlMs });
export const acquire = (key: string, lease: string): TxnOp => ({
  ...del(key),
  kind: 'acquire',
  lease,
  holder: '',
  sequence: 0,
  keepsPlace: false,
  ttlMs: 4_000,
});

export const exists = (key: string): Compare => ({ key: Buffer.from(key), exists: true });
export const isMissing = (key: string): Compare => ({ key: Buffer.from(key), exists: false });
export const hasRevision = (key: string, revision: number): Compare => ({ key: Buffer.from(key), revision });
export const hasValue = (key: string, value: string): Compare => ({ key: Buffer.from(key), value: Buffer.from(value) });

/** A transaction with comparisons. */
export const when = (compare: Compare[], success: TxnOp[] = [], failure: TxnOp[] = []): TxnPart => ({
  ...part(success),
  compare,
  failure,
});

/** The result of a `get` that finds `value`, for `toMatchObject`. */
export const found = (value: string) => ({ kind: 'found', base64: Buffer.from(value).toString('base64') });

export const slotsOfKeys = (...keys: string[]): SlotRanges => slotsOf(keys.map((key) => slotOfKey(Buffer.from(key))));

export async function shardWith(slots: SlotRanges, level = LEVEL_3): Promise<Machine> {
  const shard = await Machine.create();
  await shard.run({ kind: 'set_level', level });
  await shard.run({ kind: 'init', slots });
  return shard;
}

/** Runs a command, and checks that its result is of this kind and that the command's definition declares the kind. */
export async function runFor<Kind extends KvResult['kind']>(kind: Kind, shard: Machine, command: KvCommand) {
  const result = await shard.run(command);
  expect(result).toMatchObject({ kind });
  expect(definitionOf(command).results).toContain(kind);
  return result as Extract<KvResult, { kind: Kind }>;
}

export const txnOf = (txn: TxnPart) => ({ kind: 'txn', shard: 1, part: txn }) as const;
export const prepareOf = (txn: TxnPart, id = SOLO_ID) => ({ kind: 'txn_prepare', id, part: txn }) as const;
export const lockOf = (parts: MemberParts) =>
  ({ kind: 'txn_lock', id: SHARED_ID, parts, shift: NO_SHIFT, maxValueBytes: 10_000 }) as const;
export const commitOf = (parts: MemberParts) =>
  ({ kind: 'txn_commit', traits: 0, id: SHARED_ID, term: 1, shift: NO_SHIFT, parts, votes: [], refuted: [] }) as const;

/** Locks the keys for a solo commit of another home, which never finishes. */
export async function holdLocks(shard: Machine, ...keys: string[]): Promise<void> {
  await runFor('voted', shard, prepareOf(part(keys.map(get)), { home: 9, index: shard.index }));
}

export function recordOf({ machine }: Machine, key: string | Buffer): KvRecord | null {
  const result = machine.lookup(Buffer.from(key));
  return result.kind === 'found' ? result.record : null;
}

export const textOf = (shard: Machine, key: string): string | null => recordOf(shard, key)?.value.toString() ?? null;
export const lockedKeys = ({ machine }: Machine): string[] => [...machine.txns.locks.keys()];
export const eventsOf = ({ machine }: Machine) => decodeEvents(machine.history.read(0, 1e6).events);
export const commitsOf = ({ machine }: Machine) => decodeCommits(machine.history.read(0, 1e6).events);
export const kindsOf = (results: readonly { readonly kind: string }[]): string[] => results.map(({ kind }) => kind);
