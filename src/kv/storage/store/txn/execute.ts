/**
 * The steps that one shard takes for its part of a transaction: admit, compare, run a branch, and store its changes.
 * All see the keys as of the same time, so that a key cannot expire between them.
 */

import type { RowPins } from '../../../../raft/index.ts';
import { hashTagEnd } from '../../../../shardctrl/model/slots.ts';
import type { Compare, KvRecord, TxnOp, WriteCommand } from '../../../api/data/keys.ts';
import { entryKey } from '../../../api/data/log-keys.ts';
import { isRefusal } from '../../../api/data/op-traits.ts';
import { MAX_NARROW_TXN_KEYS, MAX_TXN_STORED_BYTES } from '../../../api/limits/cluster-limits.ts';
import { entryKeysOf, entryTaken } from '../commands/append.ts';
import { applyWrite, WRITES } from '../commands/apply-write.ts';
import { type Conflict, IdempotencyHandle, idempotencyRows } from '../commands/idempotency.ts';
import type { KeyAccess } from '../commands/key-handle.ts';
import { KeyHandle } from '../commands/key-handle.ts';
import { type StagedChange, StagedKey } from '../commands/staged-key.ts';
import { protectsLocks } from '../commands/write.ts';
import { nameRange } from '../format/lock-ranges.ts';
import {
  appendsOf,
  keysOf,
  type LockKey,
  lockKey,
  lockKeyOf,
  lockName,
  rowKeyOf,
  writtenNames,
} from '../format/txn-keys.ts';
import type { Committed, Evaluation, Invalid, StepResult, TxnPart } from '../format/txn-types.ts';
import { type Blocked, LOCKED } from '../format/types.ts';
import { loadInSteps, nextStep, ROWS_PER_LOAD, type RowSteps, stepsUpTo } from '../state/row-queries.ts';
import type { StoreState } from '../state/store-state.ts';
import { invalid, limitedBytes } from './conclude.ts';
import { DetachedKey, type DetachedRecords } from './detached-keys.ts';
import type { Branch } from './members.ts';
import { cutAtLimit, hasGets, neededKeys, stopsAtLimit, valueBytesMax } from './read-limit.ts';

/** The result of a part that was not evaluated. `Committed` is the replayed result of an earlier request. */
export type NotAdmitted = Blocked | Conflict | Committed | Invalid;

export const TOO_MUCH_STORED = invalid(
  'value_too_large',
  `the keys hold more than ${MAX_TXN_STORED_BYTES} bytes on one shard, the limit with over ${MAX_NARROW_TXN_KEYS} keys`,
);

/** Returns the rows of the part's idempotency record and of `keys`, in the order in which `admit` reads them. */
export function admittedRows(state: StoreState, part: TxnPart, keys = keysOf(part)): Buffer[] {
  const rows =
    part.idempotency && keysOf(part).length > 0
      ? idempotencyRows(state, keysOf(part)[0]!.key, part.idempotency.key)
      : [];
  for (const key of keys) rows.push(rowKeyOf(key));
  return rows;
}

/** Yields the rows of `keys`, and for a wide part no more than `admit` will read. */
export function* admittedSteps(state: StoreState, part: TxnPart, keys: readonly LockKey[], pins: RowPins): RowSteps {
  const rows = admittedRows(state, part, keys);
  if (part.limitsStoredBytes) yield* stepsUpTo(rows, MAX_TXN_STORED_BYTES, pins);
  else yield rows;
}

function* partSteps(state: StoreState, part: TxnPart, pins: RowPins): RowSteps {
  const needed = stopsAtLimit(state) ? yield* cutAtLimit(state, part, state.clockMs) : part;
  yield* admittedSteps(state, part, neededKeys(part, needed), pins);
}

/** Loads the rows of a command that calls `admit` on its `neededPart`. */
export const partLoading = {
  reads(state: StoreState, { part }: { readonly part: TxnPart }): Buffer[] {
    const maxRows = part.limitsStoredBytes ? ROWS_PER_LOAD : Infinity;
    if (!hasGets(part)) return nextStep(admittedRows(state, part), 0, undefined, maxRows);
    // `load` reads in the order of the request, and may stop early. Rows in any other order might not be needed.
    const named = [...part.compare, ...part.success, ...part.failure].map(lockKeyOf);
    return nextStep(admittedRows(state, part, named), 0, state.mayBeLarge, maxRows);
  },
  load(state: StoreState, { part }: { readonly part: TxnPart }, pins: RowPins): Promise<void> | null {
    if (!part.limitsStoredBytes && state.rows.loader!.pin(admittedRows(state, part))) return null;
    return loadInSteps(pins, () => partSteps(state, part, pins));
  },
};

/** Returns the keys of the entries that the part would append now. The counters of its logs must be served. */
export function newEntriesOf(state: StoreState, part: TxnPart): LockKey[] {
  const entries: LockKey[] = [];
  for (const ops of appendsOf(part).length === 0 ? [] : [part.success, part.failure]) {
    for (const op of ops) {
      if (op.kind !== 'append') continue;
      const [entry] = entryKeysOf(openKey(state, lockKeyOf(op)), op);
      // The branch cannot be applied, because the counter is not a number.
      if (entry === undefined) break;
      entries.push(lockKey(entry));
    }
  }
  return entries;
}

/** Returns null if all keys are served, and neither they nor a range around them are locked. */
export function obstacle({ slots, txns }: StoreState, keys: readonly LockKey[]): Blocked | null {
  const unserved = keys.find(({ slot }) => !slots.control.serves(slot));
  if (unserved !== undefined) return { kind: 'blocked', cause: 'slot_moving', slot: unserved.slot };
  return keys.some(({ name }) => txns.blockerOf(name) !== undefined) ? LOCKED : null;
}

/**
 * Returns the result for a retry, or null if the request is new or its anchor is not served.
 * @param clockMs the time against which the idempotency record expires
 */
export function replay(
  state: StoreState,
  { idempotency }: TxnPart,
  anchor: LockKey,
  clockMs = state.clockMs,
): Committed | Conflict | null {
  if (idempotency === null || !state.slots.control.serves(anchor.slot)) return null;
  return recordOf(state, anchor, idempotency.key).replay(idempotency.fingerprint, 'txn', clockMs);
}

/** Records the result for retries, if the part has an idempotency key. */
export function remember(state: StoreState, { idempotency }: TxnPart, anchor: LockKey, result: Committed): void {
  if (idempotency !== null) recordOf(state, anchor, idempotency.key).save(idempotency.fingerprint, result);
}

const recordOf = (state: StoreState, { slot, key }: LockKey, idempotencyKey: string) =>
  new IdempotencyHandle<Committed>(state, slot, key, idempotencyKey);

export const openKey = (state: StoreState, key: LockKey, clockMs?: number, revision?: number): KeyHandle =>
  new KeyHandle(state, key.slot, key.key, clockMs, revision, rowKeyOf(key));

/** An open key holds its value, and a transaction can name a hundred of the largest. */
const MAX_OPEN_BYTES = 1024 * 1024;

/** One shard's work on a part. It opens each key once and runs each operation once, unless the records are large. */
export class Execution {
  readonly #state: StoreState;
  readonly #part: TxnPart;
  readonly #clockMs: number;
  readonly #copies: DetachedRecords | undefined;
  readonly #open = new Map<string, KeyHandle>();
  #openedBytes = 0;
  /** The changes of the branch that ran last. */
  #changes: StagedChange[] = [];

  /** @param copies the records to use instead of this shard's, for the part of another shard */
  constructor(state: StoreState, part: TxnPart, clockMs = state.clockMs, copies?: DetachedRecords) {
    this.#state = state;
    this.#part = part;
    this.#clockMs = clockMs;
    this.#copies = copies;
  }

  #handleOf(key: LockKey): KeyHandle {
    const known = this.#open.get(key.name);
    if (known !== undefined) return known;
    const handle = openKey(this.#state, key, this.#clockMs);
    this.#openedBytes += handle.storedBytes;
    if (this.#openedBytes <= MAX_OPEN_BYTES) this.#open.set(key.name, handle);
    return handle;
  }

  #keyOf(op: TxnOp | Compare): KeyAccess {
    return this.#copies ? new DetachedKey(this.#copies, op.key, this.#clockMs) : this.#handleOf(lockKeyOf(op));
  }

  /** Returns null if the part may run, after removing those of its keys that have expired. */
  admit(keys: readonly LockKey[]): NotAdmitted | null {
    const [state, part] = [this.#state, this.#part];
    // The idempotency record is stored with the anchor, which is the first key. Look for it before any other check, so
    // that the retry of a committed transaction gets its result even if other keys are now locked or have moved.
    const notAdmitted = replay(state, part, keys[0]!) ?? obstacle(state, keys);
    if (notAdmitted !== null) return notAdmitted;
    // The holder of a key may have committed on its home already, and have yet to write into the range.
    if (part.ranges !== undefined && state.txns.hasLockedKeysIn(part.ranges.map(nameRange))) return LOCKED;
    for (const key of keys) {
      const handle = this.#handleOf(key);
      if (part.limitsStoredBytes && this.#openedBytes > MAX_TXN_STORED_BYTES) return TOO_MUCH_STORED;
      handle.removeIfExpired();
    }
    return obstacle(state, newEntriesOf(state, part));
  }

  /** True if all of the part's comparisons of keys hold. */
  holds(): boolean {
    if (this.#part.compare.length === 0) return true;
    // A large record is read from the engine each time, and 2,000 comparisons may all name the same one.
    const revisions = new Map<string, number | null>();
    return this.#part.compare.every((test) => {
      if ('value' in test) return this.#keyOf(test).read()?.value.equals(test.value) === true;
      const revision = revisions.getOrInsertComputed(lockKeyOf(test).name, () => this.#keyOf(test).revision);
      return 'exists' in test ? (revision !== null) === test.exists : (revision ?? 0) === test.revision;
    });
  }

  /**
   * Runs a branch without storing anything, so every operation sees the state before the transaction. Returns null if
   * the values that it reads are too large.
   * @param needsValues false if only the sizes of those values matter
   */
  run(ops: readonly TxnOp[], needsValues = true): StepResult[] | null {
    const [state, part] = [this.#state, this.#part];
    const results: StepResult[] = [];
    let bytes = 0;
    this.#changes = [];
    for (const op of ops) {
      const result =
        op.kind === 'get' ? getResult(this.#keyOf(op).read(), this.#clockMs, needsValues) : this.#stage(op);
      // A refusal fails the branch, and each further append might read a large record.
      if (op.kind === 'append' && isRefusal(result))
        return results.concat(Array(ops.length - results.length).fill(result));
      bytes += limitedBytes(result, state.level);
      if (bytes > valueBytesMax(state, part)) return null;
      results.push(result);
    }
    return appendsOf(part).length === 0 ? results : refuseOverwritten(ops, results);
  }

  #stage(op: WriteCommand): StepResult {
    const [state, { mirroredPrefix }, key] = [this.#state, this.#part, this.#keyOf(op)];
    const changes = this.#openedBytes > MAX_OPEN_BYTES ? [] : this.#changes;
    const result =
      WRITES[op.kind].refuseReadOnly(state, key, op, mirroredPrefix) ??
      // The shard that voted the copies has checked its logs. See `changesLog`.
      (key instanceof KeyHandle ? WRITES[op.kind].refuseLogChange(state, key, op, mirroredPrefix) : null) ??
      applyWrite(new StagedKey(key, changes), op, protectsLocks(state));
    if (op.limits === undefined) return result;
    // A transaction with limits has no copies, which may lack their values: see `mayShare`.
    const grownBytes = key instanceof KeyHandle ? WRITES[op.kind].growthOf(state, key, op) : null;
    return grownBytes === null ? result : { ...result, grownBytes };
  }

  /** Stores the changes of the branch that ran last. */
  store(branch: Branch): void {
    // A second write to a key must see the first, as it does on a shard that finishes a prepared part.
    const names = writtenNames(branch.ops);
    if (this.#openedBytes > MAX_OPEN_BYTES || (names.length > 1 && new Set(names).size < names.length))
      write(this.#state, branch, this.#clockMs, this.#copies);
    else for (const change of this.#changes) change(branch.revision);
  }
}

/** Computes the results of both branches without changing anything, since other shards' comparisons decide between them. */
export function evaluate(state: StoreState, part: TxnPart, clockMs: number): Evaluation {
  const execution = new Execution(state, part, clockMs);
  const holds = execution.holds();
  const success = holds ? execution.run(part.success) : null;
  return { holds, success, failure: execution.run(part.failure), revision: state.revision };
}

/** True if a write of either branch would be refused because of a log. All keys of the part must be served. */
export function changesLog(state: StoreState, { success, failure, mirroredPrefix }: TxnPart): boolean {
  // Only a key with a hash tag can belong to a log, and the others need not be read.
  const isRefused = (op: TxnOp): boolean =>
    op.kind !== 'get' &&
    hashTagEnd(op.key) >= 0 &&
    WRITES[op.kind].refuseLogChange(state, openKey(state, lockKeyOf(op)), op, mirroredPrefix) !== null;
  return success.some(isRefused) || failure.some(isRefused);
}

/** Refuses the appends whose entries another operation of the branch writes too. */
function refuseOverwritten(ops: readonly TxnOp[], results: readonly StepResult[]): StepResult[] {
  const written = new Set(writtenNames(ops));
  return results.map((result, i) =>
    result.kind === 'appended' && written.has(lockName(entryKey(ops[i]!.key, result.position)))
      ? entryTaken(result.position, 'is written by another operation of this branch')
      : result,
  );
}

/** Applies the writes of a branch that has been chosen. See `Execution` for `copies`. */
export function write(state: StoreState, { ops, revision }: Branch, clockMs: number, copies?: DetachedRecords): void {
  for (const op of ops) {
    if (op.kind === 'get') continue;
    const copy = copies && new DetachedKey(copies, op.key, clockMs, revision);
    applyWrite(copy ?? openKey(state, lockKeyOf(op), clockMs, revision), op);
  }
}

export function getResult(record: KvRecord | null, clockMs: number, needsValue = true): StepResult {
  if (record === null) return { kind: 'missing' };
  const { value, expiresMs, stamp: _, ...fields } = record;
  const expiresInMs = expiresMs === 0 ? null : expiresMs - clockMs;
  if (!needsValue) return { kind: 'found', base64: '', ...fields, omittedBytes: value.length, expiresInMs };
  return { kind: 'found', base64: value.toString('base64'), ...fields, expiresInMs };
}
