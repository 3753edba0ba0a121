/**
 * Finds out whether a key belongs to a log, and refuses the writes that would damage one. See docs/design/logs.md.
 *
 * The other rows that this reads were not announced in `reads`, so a lookup may block. It is for a counter, which is
 * nearly always cached, or for a row that is nearly always missing, which a table's Bloom filter answers from memory.
 */
import { asBuffer } from '../../../../raft/byte-reader.ts';
import { LEVEL_6 } from '../../../../shardctrl/index.ts';
import { hashTagEnd } from '../../../../shardctrl/model/slots.ts';
import type { WriteResult } from '../../../api/data/keys.ts';
import { consumerOf, entryKey, logOf, mayBeCounter } from '../../../api/data/log-keys.ts';
import { lastPositionOf, UNTIMED } from '../../../api/format/log-stamp.ts';
import { quotedKey } from '../../../api/text/key-json.ts';
import type { StoreState } from '../state/store-state.ts';
import type { KeyHandle } from './key-handle.ts';

/** Builds below level 6 treat a log as ordinary keys, so all replicas must. */
export const protectsLogs = ({ level }: StoreState): boolean => level >= LEVEL_6;

export const logProtected = (detail: string): WriteResult => ({
  kind: 'refused',
  error: { code: 'log_protected', detail },
});

/**
 * A counter that was last written below level 6 has no stamp. It is recognized by its last entry, to which the append
 * has given the same revision. That lookup would slow every `incr` down, so records tell if they do not share theirs.
 */
function isCounter(handle: KeyHandle, key: Buffer): boolean {
  const { revision } = handle;
  if (revision === null || handle.isUnshared || hashTagEnd(key) < 0) return false;
  const { stamp } = handle;
  if (stamp !== undefined) return stamp.isCounter;
  if (!mayBeCounter(key, handle.valueBytes)) return false;
  const last = lastPositionOf(handle.read()!.value);
  return last !== null && last > 0n && handle.revisionOf(entryKey(key, last)) === revision;
}

/** Returns the name of the log in which the key is a position, whether or not an entry is stored there. Otherwise null. */
function logAround(handle: KeyHandle, key: Buffer): Buffer | null {
  const log = logOf(key);
  return log !== null && isCounter(handle.open(log), log) ? log : null;
}

export const refuseCounter = (handle: KeyHandle, key: Buffer): WriteResult | null =>
  isCounter(handle, key)
    ? logProtected(
        `the key ${quotedKey(key)} is the counter of a log, which only an append changes and nothing deletes`,
      )
    : null;

function refuseEntry(handle: KeyHandle, key: Buffer): WriteResult | null {
  const log = logAround(handle, key);
  if (log === null) return null;
  return logProtected(
    `the key ${quotedKey(key)} is an entry of the log ${quotedKey(log)}, which only an append writes`,
  );
}

/** The rule for a write that makes a key a counter. As one, an entry or a consumer could never be deleted. */
export const refuseAsCounter = (handle: KeyHandle, key: Buffer): WriteResult | null =>
  consumerOf(key) === null
    ? refuseEntry(handle, key)
    : logProtected(`the key ${quotedKey(key)} is a consumer of a log, and cannot be a log itself`);

/** The rule for every write that has none of its own. */
export const refuseLogKey = (handle: KeyHandle, key: Buffer): WriteResult | null =>
  refuseCounter(handle, key) ?? refuseEntry(handle, key);

/**
 * Returns the counter of the log that has this entry, if the counter has no stamp. It must get one when the entry is
 * removed: once the last entry is gone, nothing else would show that the counter belongs to a log.
 */
export function unstampedCounterOf(state: StoreState, entry: KeyHandle, key: Uint8Array): Buffer | null {
  if (!protectsLogs(state) || entry.storedBytes === 0 || entry.stamp !== undefined) return null;
  const log = logAround(entry, asBuffer(key));
  return log !== null && entry.open(log).stamp === undefined ? log : null;
}

export function stampCounter(counter: KeyHandle): void {
  const { value, contentType } = counter.read()!;
  counter.putStamped(value, contentType, 0, { ...UNTIMED, isCounter: true });
}
