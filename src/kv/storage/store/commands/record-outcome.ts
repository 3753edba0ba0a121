/**
 * The `record_outcome` command: stores or looks up the outcome of a request that takes several entries, such as a range
 * deletion. The outcome is an ordinary idempotency record of the `anchor` key, so it migrates and expires like any other.
 * The anchor's own record is not touched.
 *
 *   body := traits:u8 anchor:key idempotency_key fingerprint:16 length:u32 utf8    -- the text is empty in a lookup
 */
import { LEVEL_6, slotOfKey } from '../../../../shardctrl/index.ts';
import type { Idempotency } from '../../../api/data/keys.ts';
import { FINGERPRINT_BYTES, type RecordedOutcome } from '../../../api/format/idempotency-codec.ts';
import { readIdempotencyKey, readKey, Trait, writeIdempotencyKey } from '../format/command-fields.ts';
import type { NotServing } from '../format/types.ts';
import { defineCommand } from './definition.ts';
import { type Conflict, IdempotencyHandle, idempotencyRows } from './idempotency.ts';

export interface RecordOutcomeCommand {
  readonly kind: 'record_outcome';
  readonly anchor: Uint8Array;
  readonly idempotency: Idempotency;
  /** Stored unless the request already has an outcome. Empty to store nothing. */
  readonly text: string;
}

/** The result has the first text that was stored, or an empty one. */
export const recordOutcome = defineCommand<RecordOutcomeCommand, RecordedOutcome | Conflict | NotServing>({
  kind: 'record_outcome',
  tag: 63,
  level: LEVEL_6,
  results: ['recorded', 'conflict', 'not_serving'],
  hasTraits: true,
  write(writer, { anchor, idempotency, text }) {
    writeIdempotencyKey(writer.u8(Trait.HasIdempotencyKey).bytes16(anchor), idempotency.key);
    writer.raw(idempotency.fingerprint).bytes32(Buffer.from(text));
  },
  read(reader) {
    reader.u8('traits');
    return {
      anchor: readKey(reader),
      idempotency: { key: readIdempotencyKey(reader), fingerprint: reader.raw(FINGERPRINT_BYTES, 'fingerprint') },
      text: reader.bytes32('outcome').toString(),
    };
  },
  reads: (state, { anchor, idempotency }) => idempotencyRows(state, anchor, idempotency.key),
  apply(state, { anchor, idempotency, text }) {
    const slot = slotOfKey(anchor);
    if (!state.slots.control.serves(slot)) return state.notServing(slot);
    const record = new IdempotencyHandle<RecordedOutcome>(state, slot, anchor, idempotency.key);
    const first = record.replay(idempotency.fingerprint, 'outcome');
    if (first !== null) return first;
    const result = { kind: 'recorded', text } as const;
    if (text !== '') record.save(idempotency.fingerprint, result);
    return result;
  },
});
