/**
 * The steps shared by all writes to a key: slot ownership, locks, idempotent replay, the precondition, the protection
 * of read-only prefixes, logs and held locks, growth limits, and lazy expiry. Ownership is checked at apply time because a slot can freeze
 * between the proposal of a write and its commit.
 */

import { asBuffer } from '../../../../raft/byte-reader.ts';
import { LEVEL_4, slotOfKey } from '../../../../shardctrl/index.ts';
import { exceededLimit } from '../../../api/data/growth-limits.ts';
import { hasPrefix } from '../../../api/data/key-range.ts';
import type { Condition, Expiry, WriteCommand, WriteResult } from '../../../api/data/keys.ts';
import { lockHolderOf, writeToHeldLock } from '../../../api/data/leases.ts';
import { readOnlyError } from '../../../api/data/mirror-keys.ts';
import { isRefusal } from '../../../api/data/op-traits.ts';
import { quotedKey } from '../../../api/text/key-json.ts';
import { recordKey } from '../format/key-layout.ts';
import { keysOfOp } from '../format/txn-keys.ts';
import { type Blocked, LOCKED, type NotServing } from '../format/types.ts';
import { decodeWrite, encodeWrite, traitsOfWrite, type WriteCodec } from '../format/write-codec.ts';
import { type StoreState, timeAfter } from '../state/store-state.ts';
import type { CommandDefinition, Tagged } from './definition.ts';
import { type Conflict, IdempotencyHandle, idempotencyRows } from './idempotency.ts';
import { type KeyAccess, KeyHandle } from './key-handle.ts';
import { protectsLogs, refuseLogKey, stampCounter, unstampedCounterOf } from './log-protection.ts';
import { MeasuredKey } from './measured-key.ts';

interface WriteSpec<Command extends Tagged>
  extends WriteCodec<Command>,
    Pick<CommandDefinition<Command, WriteResult>, 'extension'>,
    Required<Pick<CommandDefinition<Command, WriteResult>, 'kind' | 'tag' | 'results' | 'level' | 'addsData'>> {
  /** The write belongs to the protocol of locks. All others are refused while their key stores a held lock. */
  readonly mayChangeLock?: true;
  /** The write only ends a lease's claim on its key. Like expiry, it is allowed under a read-only prefix. */
  readonly endsClaim?: true;
  /** Returns the refusal if the write would damage a log. Default: it may change neither a counter nor an entry. */
  refuseLogChange?(handle: KeyHandle, key: Buffer, command: Command): WriteResult | null;
  /** Returns the keys that the write changes besides those of `keysOfOp`. */
  derivedKeys?(key: KeyAccess, command: Command): Buffer[];
  /**
   * Performs the write. Called only if the slot is served, the request is not a replay and its condition holds.
   * `key.put` does not check `limits.value_bytes`, which can differ between replicas. A write that can enlarge the
   * stored value must carry the limit in its command, and return `refused` instead of exceeding it.
   */
  apply(key: KeyAccess, command: Command): WriteResult;
}

export interface WriteDefinition<Command extends Tagged>
  extends CommandDefinition<Command, WriteResult | Conflict | NotServing | Blocked> {
  /** Like `apply`, for a caller that has the row key and the slot of the record. */
  applyAt(
    state: StoreState,
    command: Command,
    rowKey: Buffer,
    slot: number,
  ): WriteResult | Conflict | NotServing | Blocked;
  /**
   * Returns the refusal of a write that would change a key under a read-only prefix, or null.
   * @param mirroredPrefix the prefix of the mirror that sent the write, if one did
   */
  refuseReadOnly(state: StoreState, key: KeyAccess, command: Command, mirroredPrefix?: Buffer): WriteResult | null;
  /** Returns the refusal of a write that would damage a log, or null. A mirror's logs follow its source instead. */
  refuseLogChange(state: StoreState, key: KeyHandle, command: Command, mirroredPrefix?: Buffer): WriteResult | null;
  /** Returns the bytes of keys and values that the write would add, or null if it would change nothing. */
  growthOf(state: StoreState, key: KeyHandle, command: Command): number | null;
  /** Checks the condition and performs the write, without the other shared steps. See `applyWrite` for `sparesLock`. */
  applyTo(key: KeyAccess, command: Command, sparesLock: boolean): WriteResult;
}

/** True if the shard refuses writes to the keys of held locks. Builds below level 4 apply them, so all replicas must. */
export const protectsLocks = ({ level }: StoreState): boolean => level >= LEVEL_4;

/** A key without a lease is never a lock, so its value is not read. */
const isHeldLock = (key: KeyAccess): boolean =>
  key.lease !== undefined && lockHolderOf(key.read()!.value, key.lease) !== null;

/** Adds the rows that a write may read to `rows`. */
export function rowsOfWrite(
  state: StoreState,
  command: WriteCommand,
  rows: Buffer[] = [],
  rowKey = recordKey(command.key),
): Buffer[] {
  const { key, idempotency } = command;
  for (const each of keysOfOp(command)) rows.push(each === key ? rowKey : recordKey(each));
  return idempotency === null ? rows : idempotencyRows(state, key, idempotency.key, rows);
}

/** Defines a client's write to one key. */
export function defineWrite<Command extends WriteCommand>(spec: WriteSpec<Command>): WriteDefinition<Command> {
  function applyTo(key: KeyAccess, command: Command, sparesLock: boolean): WriteResult {
    const { revision } = key;
    if (!holds(command.condition, revision)) return { kind: 'precondition_failed', revision };
    if (sparesLock && !spec.mayChangeLock && isHeldLock(key))
      return { kind: 'refused', error: writeToHeldLock(asBuffer(command.key), key.lease!) };
    return spec.apply(key, command);
  }

  const refuseReadOnly: WriteDefinition<Command>['refuseReadOnly'] = ({ readOnly }, key, command, mirroredPrefix) => {
    if (readOnly.isEmpty || spec.endsClaim) return null;
    const written = [asBuffer(command.key), ...(spec.derivedKeys?.(key, command) ?? [])];
    const refused = written.find((each) => readOnly.protects(each, mirroredPrefix));
    return refused === undefined ? null : { kind: 'refused', error: readOnlyError(`the key ${quotedKey(refused)}`) };
  };

  const refuseLogChange: WriteDefinition<Command>['refuseLogChange'] = (state, handle, command, mirroredPrefix) => {
    if (!protectsLogs(state) || spec.endsClaim) return null;
    const key = asBuffer(command.key);
    if (mirroredPrefix !== undefined && hasPrefix(key, mirroredPrefix)) return null;
    return (spec.refuseLogChange ?? refuseLogKey)(handle, key, command);
  };

  function growthOf(state: StoreState, key: KeyHandle, command: Command): number | null {
    const measured = new MeasuredKey(key, command.key);
    applyTo(measured, command, protectsLocks(state));
    return measured.grownBytes;
  }

  function refuseGrowth(state: StoreState, key: KeyHandle, command: Command): WriteResult | null {
    const grownBytes = command.limits === undefined ? null : growthOf(state, key, command);
    const error = grownBytes === null ? null : exceededLimit([[command, grownBytes]]);
    return error && { kind: 'refused', error };
  }

  function execute(state: StoreState, slot: number, command: Command, rowKey: Buffer): WriteResult | Blocked {
    const key = new KeyHandle(state, slot, command.key, state.clockMs, undefined, rowKey);
    if (state.txns.bytes > 0 && spec.derivedKeys?.(key, command).some((each) => state.txns.blocksWrite(each)))
      return LOCKED;
    const log = command.kind === 'delete' ? unstampedCounterOf(state, key, command.key) : null;
    if (log !== null && state.txns.blocksWrite(log)) return LOCKED;
    const result =
      refuseReadOnly(state, key, command) ??
      refuseLogChange(state, key, command) ??
      refuseGrowth(state, key, command) ??
      applyTo(key, command, protectsLocks(state));
    const hasExpired = key.removeIfExpired();
    if (log !== null && (hasExpired || result.kind === 'deleted')) stampCounter(key.open(log));
    return result;
  }

  const applyAt: WriteDefinition<Command>['applyAt'] = (state, command, rowKey, slot) => {
    const { key, idempotency } = command;
    if (!state.slots.control.serves(slot)) return state.notServing(slot);
    if (state.txns.blocksWrite(key)) return LOCKED;
    if (idempotency === null) return execute(state, slot, command, rowKey);
    const record = new IdempotencyHandle(state, slot, key, idempotency.key);
    const replayed = record.replay(idempotency.fingerprint, 'write');
    if (replayed !== null) return replayed;
    const result = execute(state, slot, command, rowKey);
    if (result.kind !== 'blocked' && !isRefusal(result)) record.save(idempotency.fingerprint, result);
    return result;
  };

  return {
    kind: spec.kind,
    tag: spec.tag,
    results: [...spec.results, 'precondition_failed', 'refused', 'conflict', 'not_serving', 'blocked'],
    level: spec.level,
    extension: spec.extension,
    isWrite: true,
    addsData: spec.addsData,
    takesTtl: spec.takesTtl ?? false,
    traitsIn: (bytes) => traitsOfWrite(spec, bytes, 0),
    encode: (command) => encodeWrite(spec, command),
    decode: (bytes) => decodeWrite(spec, bytes),
    refuseReadOnly,
    refuseLogChange,
    growthOf,
    applyTo,
    reads: rowsOfWrite,
    applyAt,
    apply: (state, command) => applyAt(state, command, recordKey(command.key), slotOfKey(command.key)),
  };
}

/**
 * Returns the expiry time for `put`, or 0 for none. A time in the past becomes the present: the key is expired either
 * way, but must not count as one that the shard has long failed to delete.
 */
export function expiryTime({ ttlMs, expiresAtMs }: Expiry, clockMs: number): number {
  if (expiresAtMs !== undefined) return Math.max(expiresAtMs, clockMs);
  return ttlMs === 0 ? 0 : timeAfter(ttlMs, clockMs);
}

function holds(condition: Condition, revision: number | null): boolean {
  switch (condition.kind) {
    case 'none':
      return true;
    case 'exists':
      return revision !== null;
    case 'absent':
      return revision === null;
    case 'revision':
      return revision === condition.revision;
  }
}
