/**
 * Encodes a segment's preamble: its header and two copies of every group's state. The preamble is synced before
 * anything else is written to the segment.
 */
import { BatchEncoder } from './batch-encoder.ts';
import type { GroupTable } from './group-table.ts';
import {
  encodeSegmentHeader,
  finishRecord,
  RecordType,
  recordsOf,
  type SegmentHeader,
  sealBatch,
} from './record-codec.ts';

const PREAMBLE_BATCH_BYTES = 1024 * 1024;
/**
 * Once older segments are deleted, the preamble is the only record of an idle group's vote. With a single copy, one
 * corrupt batch would lose the votes of all such groups.
 */
const COPIES = 2;

export function encodePreamble(table: GroupTable, header: SegmentHeader): Buffer {
  const parts: Buffer[] = [encodeSegmentHeader(header)];
  let offset = parts[0]!.length;
  const encoder = new BatchEncoder();
  const flush = (): void => {
    const taken = encoder.take();
    if (taken === null) return;
    const batch = Buffer.from(taken);
    numberStates(batch, table);
    const { salt, segment } = header;
    sealBatch(batch, { salt, segment, offset, synced: 0, digest: table.digest });
    parts.push(batch);
    offset += batch.length;
  };
  for (let copy = 0; copy < COPIES; copy++) {
    for (const state of table.groups.values()) {
      encoder.state(state.group, state);
      if (encoder.bytes >= PREAMBLE_BATCH_BYTES) flush();
    }
    flush();
  }
  return Buffer.concat(parts);
}

function numberStates(batch: Buffer, table: GroupTable): void {
  for (const record of recordsOf(batch)) {
    const state = table.groups.get(record.group);
    if (record.type !== RecordType.State || state === undefined)
      throw new Error('invariant: a preamble holds only State records');
    finishRecord(batch, record.at, state.seq);
  }
}
