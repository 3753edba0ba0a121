/**
 * The `purge` command: deletes the records of slots that were migrated away or whose import was aborted, at
 * feature level 0. Later levels use `disownSlots` instead.
 *
 * Only the leader reads the records (purge-scan.ts). The command carries their keys, their expiry times and the slot's
 * resulting totals, so replicas delete without lookups. It also carries the slot's digest before the deletion, which
 * makes a late or duplicate command a no-op.
 *
 *   body   := move:f64 list(part)
 *   part   := slot:u16 digest totals list(key expires_ms:f64) list(key token expires_ms:f64)
 *   totals := keys:f64 bytes:f64 idempotency:f64 digest
 *   digest := 4*u32
 */

import { type ByteReader, DecodeError } from '../../../../raft/byte-reader.js';
import { type MoveId, SLOT_COUNT, slotOfKey, slotsOf } from '../../../../shardctrl/index.js';
import type { ByteWriter } from '../../../api/format/byte-writer.js';
import { idempotencyId } from '../../../api/format/idempotency-codec.js';
import { defineCommand } from '../commands/definition.js';
import { readKey, readList, readToken, writeList, writeToken } from '../format/command-fields.js';
import {
  idempotencyExpiryKey,
  idempotencyRowKey,
  keyExpiryKey,
  recordKey,
  slotIndexKey,
} from '../format/key-layout.js';
import type { RecordTotals } from '../format/slot-totals.js';
import type { StoreState } from '../state/store-state.js';
import { mayPurge } from './move-guards.js';
import { endPurge } from './slot-transitions.js';

export interface PurgeCommand {
  readonly kind: 'purge';
  readonly move: MoveId;
  /** At least one, in ascending order of slot. */
  readonly parts: readonly SlotPurge[];
}

interface PurgedKey {
  readonly key: Uint8Array;
  readonly expiresMs: number;
}

export interface SlotPurge {
  readonly slot: number;
  /** The part applies only if the slot has this digest. */
  readonly digest: Uint32Array;
  /** The slot's totals afterwards. */
  readonly remaining: RecordTotals;
  readonly keys: readonly PurgedKey[];
  readonly idempotency: readonly (PurgedKey & { readonly idempotencyKey: string })[];
}

/** The result's `left` counts the records that remain in the command's purgeable slots. */
export const purge = defineCommand<PurgeCommand, { readonly kind: 'purged'; readonly left: number }>({
  kind: 'purge',
  tag: 8,
  results: ['purged'],
  write: (writer, { move, parts }) => writeList(writer.f64(move), parts, (part) => writePart(writer, part)),
  read(reader) {
    const move = reader.count('move');
    let previous = -1;
    const parts = readList(reader, () => {
      const slot = reader.u16('slot');
      if (slot <= previous || slot >= SLOT_COUNT) throw new DecodeError('has an invalid slot set');
      previous = slot;
      return readPart(reader, slot);
    });
    if (parts.length === 0) throw new DecodeError('has an invalid slot set');
    return { move, parts };
  },
  apply(state, { move, parts }) {
    let left = 0;
    for (const part of parts) {
      const { slot } = part;
      if (!mayPurge(state.slots.control, slot, move)) continue;
      if (state.slots.hasDigest(slot, part.digest)) purgeSlot(state, part);
      left += state.slots.keys[slot]! + state.slots.idempotency[slot]!;
    }
    endPurge(state, move, slotsOf(parts.map(({ slot }) => slot)));
    return { kind: 'purged', left };
  },
});

function purgeSlot({ rows, slots, unowned }: StoreState, { slot, remaining, keys, idempotency }: SlotPurge): void {
  for (const { key, expiresMs } of keys) {
    rows.delete(recordKey(key));
    rows.delete(slotIndexKey(slot, key));
    if (expiresMs !== 0) rows.delete(keyExpiryKey(expiresMs, key));
  }
  for (const { key, idempotencyKey, expiresMs } of idempotency) {
    const id = idempotencyId(slot, key, idempotencyKey);
    rows.delete(idempotencyRowKey(id));
    rows.delete(idempotencyExpiryKey(expiresMs, id));
  }
  slots.setTotals(slot, remaining);
  unowned.requestCompaction();
}

function writePart(writer: ByteWriter, { slot, digest, remaining, keys, idempotency }: SlotPurge): void {
  writer.u16(slot);
  for (const word of digest) writer.u32(word);
  writer.f64(remaining.keys).f64(remaining.bytes).f64(remaining.idempotency);
  for (const word of remaining.digest) writer.u32(word);
  writeList(writer, keys, ({ key, expiresMs }) => writer.bytes16(key).f64(expiresMs));
  writeList(writer, idempotency, ({ key, idempotencyKey, expiresMs }) =>
    writeToken(writer.bytes16(key), idempotencyKey).f64(expiresMs),
  );
}

function readPart(reader: ByteReader, slot: number): SlotPurge {
  return {
    slot,
    digest: readDigest(reader),
    remaining: {
      keys: reader.count('keys'),
      bytes: reader.count('bytes'),
      idempotency: reader.count('records'),
      digest: readDigest(reader),
    },
    keys: readList(reader, () => ({ key: readKeyInSlot(reader, slot), expiresMs: reader.count('expiry') })),
    idempotency: readList(reader, () => ({
      key: readKeyInSlot(reader, slot),
      idempotencyKey: readToken(reader),
      expiresMs: reader.count('expiry'),
    })),
  };
}

function readKeyInSlot(reader: ByteReader, slot: number): Buffer {
  const key = readKey(reader);
  if (slotOfKey(key) !== slot) throw new DecodeError(`has a key outside slot ${slot}`);
  return key;
}

const readDigest = (reader: ByteReader): Uint32Array =>
  Uint32Array.of(reader.u32('digest'), reader.u32('digest'), reader.u32('digest'), reader.u32('digest'));
