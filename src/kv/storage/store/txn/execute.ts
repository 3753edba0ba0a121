/**
 * The steps that one shard takes for its part of a transaction: admit, evaluate and write. The last two see the keys as
 * of the same time, so that a key cannot expire between them.
 */
import type { RowPins } from '../../../../raft/index.ts';
import { slotOfKey } from '../../../../shardctrl/index.ts';
import { hashTagEnd } from '../../../../shardctrl/model/slots.ts';
import type { Compare, KvRecord, TxnOp } from '../../../api/data/keys.ts';
import { entryKey } from '../../../api/data/log-keys.ts';
import { isRefusal } from '../../../api/data/op-traits.ts';
import { MAX_NARROW_TXN_KEYS, MAX_TXN_STORED_BYTES } from '../../../api/limits/cluster-limits.ts';
import { entryKeysOf, entryTaken } from '../commands/append.ts';
import { applyWrite, WRITES } from '../commands/apply-write.ts';
import { type Conflict, IdempotencyHandle, idempotencyRows } from '../commands/idempotency.ts';
import { KeyHandle } from '../commands/key-handle.ts';
import { type KeyAccess, protectsLocks } from '../commands/write.ts';
import { recordKey } from '../format/key-layout.ts';
import { nameRange } from '../format/lock-ranges.ts';
import { appendsOf, keysOf, keysOfOp, type LockKey, lockKey, lockName, writtenNames } from '../format/txn-keys.ts';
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

/** Lists the rows that any step of the part may read. */
function rowsOfPart(state: StoreState, part: TxnPart): Buffer[] {
  const rows = [...part.compare, ...part.success, ...part.failure].flatMap(keysOfOp).map(recordKey);
  if (part.idempotency === null || rows.length === 0) return rows;
  return idempotencyRows(state, keysOf(part)[0]!.key, part.idempotency.key, rows);
}

/** Returns the rows of the part's idempotency record and of `keys`, in the order in which `admit` reads them. */
export function admittedRows(state: StoreState, part: TxnPart, keys = keysOf(part)): Buffer[] {
  const anchor = part.idempotency && keysOf(part)[0];
  const rows = anchor ? idempotencyRows(state, anchor.key, part.idempotency!.key) : [];
  return [...rows, ...keys.map(({ key }) => recordKey(key))];
}

/** Yields the rows of `keys`, and for a wide part no more than `admit` will read. */
export function* admittedSteps(state: StoreState, part: TxnPart, keys: readonly LockKey[], pins: RowPins): RowSteps {
  const rows = admittedRows(state, part, keys);
  if (part.limitsStoredBytes) yield* stepsUpTo(rows, MAX_TXN_STORED_BYTES, pins);
  else yield rows;
}

/** Loads the rows of a command that calls `admit` on its `neededPart`. */
export const partLoading = {
  reads(state: StoreState, { part }: { readonly part: TxnPart }): Buffer[] {
    if (!hasGets(part))
      return part.limitsStoredBytes ? nextStep(admittedRows(state, part), 0) : rowsOfPart(state, part);
    const rows = rowsOfPart(state, part);
    return nextStep(rows, 0, state.mayBeLarge, part.limitsStoredBytes ? ROWS_PER_LOAD : rows.length);
  },
  load(state: StoreState, { part }: { readonly part: TxnPart }, pins: RowPins): Promise<void> | null {
    const mayCut = stopsAtLimit(state) && hasGets(part);
    if (!mayCut && !part.limitsStoredBytes) return pins.add(rowsOfPart(state, part));
    return loadInSteps(pins, function* () {
      const needed = mayCut ? yield* cutAtLimit(state, part, state.clockMs) : part;
      yield* admittedSteps(state, part, neededKeys(part, needed), pins);
    });
  },
};

/** Returns null if the part may run, after removing those of its keys that have expired. */
export function admit(state: StoreState, part: TxnPart, keys: readonly LockKey[]): NotAdmitted | null {
  const { limitsStoredBytes } = part;
  // The idempotency record is stored with the anchor, which is the first key. Look for it before any other check, so
  // that the retry of a committed transaction gets its result even if other keys are now locked or have moved.
  const notAdmitted = replay(state, part, keys[0]!) ?? obstacle(state, keys);
  if (notAdmitted !== null) return notAdmitted;
  // The holder of a key may have committed on its home already, and have yet to write into the range.
  if (part.ranges !== undefined && state.txns.hasLockedKeysIn(part.ranges.map(nameRange))) return LOCKED;
  let storedBytes = 0;
  for (const { slot, key } of keys) {
    const handle = new KeyHandle(state, slot, key);
    storedBytes += handle.storedBytes;
    if (limitsStoredBytes && storedBytes > MAX_TXN_STORED_BYTES) return TOO_MUCH_STORED;
    handle.removeIfExpired();
  }
  return appendsOf(part).length === 0 ? null : obstacle(state, newEntriesOf(state, part));
}

/** Returns the keys of the entries that the part would append now. The counters of its logs must be served. */
export function newEntriesOf(state: StoreState, { success, failure }: TxnPart): LockKey[] {
  const entries: LockKey[] = [];
  for (const ops of [success, failure]) {
    for (const op of ops) {
      if (op.kind !== 'append') continue;
      const [entry] = entryKeysOf(new KeyHandle(state, slotOfKey(op.key), op.key), op);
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

/**
 * Computes the results of both branches without changing anything, since other shards' comparisons decide between them.
 * Every operation sees the state before the transaction. That matches `write` because a branch writes a key only once.
 * @param copies the records to use instead of this shard's, for the part of another shard
 */
export function evaluate(state: StoreState, part: TxnPart, clockMs: number, copies?: DetachedRecords): Evaluation {
  // Handles are not kept, because each holds its value, and a transaction can name a hundred of the largest.
  const open = (key: Uint8Array): KeyAccess =>
    copies ? new DetachedKey(copies, key, clockMs) : new KeyHandle(state, slotOfKey(key), key, clockMs);
  const run = (ops: readonly TxnOp[]): StepResult[] | null => {
    const results: StepResult[] = [];
    let bytes = 0;
    for (const op of ops) {
      const key = open(op.key);
      const result =
        op.kind === 'get'
          ? getResult(key.read(), clockMs)
          : (WRITES[op.kind].refuseReadOnly(state, key, op, part.mirroredPrefix) ??
            // The shard that voted the copies has checked its logs. See `changesLog`.
            (key instanceof KeyHandle ? WRITES[op.kind].refuseLogChange(state, key, op, part.mirroredPrefix) : null) ??
            applyWrite(dryRun(key), op, protectsLocks(state)));
      // A refusal fails the branch, and each further append might read a large record.
      if (op.kind === 'append' && isRefusal(result))
        return results.concat(Array(ops.length - results.length).fill(result));
      bytes += limitedBytes(result, state.level);
      if (bytes > valueBytesMax(state, part)) return null;
      results.push(result);
    }
    return appendsOf(part).length === 0 ? results : refuseOverwritten(ops, results);
  };
  // A large value is read from the engine each time, and 2,000 comparisons may all name the same one.
  const revisions = new Map<string, number | null>();
  const revisionOf = (key: Uint8Array): number | null => {
    const name = lockName(key);
    if (!revisions.has(name)) revisions.set(name, open(key).revision);
    return revisions.get(name) ?? null;
  };
  const matches = (compare: Compare): boolean => {
    if ('exists' in compare) return (revisionOf(compare.key) !== null) === compare.exists;
    if ('revision' in compare) return (revisionOf(compare.key) ?? 0) === compare.revision;
    return open(compare.key).read()?.value.equals(compare.value) === true;
  };
  const holds = part.compare.every(matches);
  return { holds, success: holds ? run(part.success) : null, failure: run(part.failure), revision: state.revision };
}

/** True if a write of either branch would be refused because of a log. All keys of the part must be served. */
export function changesLog(state: StoreState, { success, failure, mirroredPrefix }: TxnPart): boolean {
  // Only a key with a hash tag can belong to a log, and the others need not be read.
  const isRefused = (op: TxnOp): boolean =>
    op.kind !== 'get' &&
    hashTagEnd(op.key) >= 0 &&
    WRITES[op.kind].refuseLogChange(state, new KeyHandle(state, slotOfKey(op.key), op.key), op, mirroredPrefix) !==
      null;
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

/** Applies the writes of the chosen branch. */
export function write(state: StoreState, { ops, revision }: Branch, clockMs: number): void {
  for (const op of ops) {
    if (op.kind !== 'get') applyWrite(new KeyHandle(state, slotOfKey(op.key), op.key, clockMs, revision), op);
  }
}

export function getResult(record: KvRecord | null, clockMs: number): StepResult {
  if (record === null) return { kind: 'missing' };
  const { value, expiresMs, stamp: _, ...fields } = record;
  const expiresInMs = expiresMs === 0 ? null : expiresMs - clockMs;
  return { kind: 'found', base64: value.toString('base64'), ...fields, expiresInMs };
}

/** Lets one write compute its result without storing anything. Its revision is 0 until `conclude` sets it. */
function dryRun(key: KeyAccess): KeyAccess {
  const access = {
    revision: key.revision,
    version: key.version,
    read: () => key.read(),
    lease: key.lease,
    clockMs: key.clockMs,
    open: (other: Uint8Array) => dryRun(key.open(other)),
    delete: () => (key.revision === null ? null : 0),
    put() {
      access.version++;
      return 0;
    },
    putStamped: (): number => access.put(),
  };
  return access;
}
