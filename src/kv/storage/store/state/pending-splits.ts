/**
 * The splits whose slots this shard still holds, from `split` until `release`. Together with the frozen slots and the
 * receipt, such a row determines the first state of the new shard.
 *
 *   split := move:f64 from:f64 to:f64 slots list(replica:f64 length:u16 node)
 *   body  := split level:u8 list(position)    -- framed by checked-row.ts
 */

import { type ByteReader, DecodeError } from '../../../../raft/byte-reader.js';
import type { GroupId } from '../../../../raft/index.js';
import type { LogPosition, MoveId, ShardMember, SlotRanges } from '../../../../shardctrl/index.js';
import type { ByteWriter } from '../../../api/format/byte-writer.js';
import { readList, readPosition, readSlots, writeList, writePosition, writeSlots } from '../format/command-fields.js';
import { Table } from '../format/key-layout.js';
import type { RowFormat } from './memory-table.js';

export interface Split {
  readonly move: MoveId;
  readonly from: GroupId;
  readonly to: GroupId;
  readonly slots: SlotRanges;
  /** The initial members of the new shard. */
  readonly members: readonly ShardMember[];
}

export interface PendingSplit extends Split {
  /** The source's feature level and handoff vector at the split. */
  readonly level: number;
  readonly inherited: readonly LogPosition[];
}

export function writeSplit(writer: ByteWriter, { move, from, to, slots, members }: Split): void {
  writeSlots(writer.f64(move).f64(from).f64(to), slots);
  writeList(writer, members, ({ replica, node }) => writer.f64(replica).bytes16(Buffer.from(node)));
}

/** Throws `DecodeError`. */
export function readSplit(reader: ByteReader): Split {
  const [move, from, to] = [reader.count('move'), reader.count('source'), reader.count('new shard')];
  const slots = readSlots(reader);
  const members = readList(reader, () => ({ replica: reader.count('replica'), node: `${reader.bytes16('node')}` }));
  if (members.length === 0) throw new DecodeError('has no members');
  return { move, from, to, slots, members };
}

export const SPLIT_ROW: RowFormat<PendingSplit> = {
  table: Table.Split,
  name: 'a pending split',
  write(writer, split) {
    writeSplit(writer, split);
    writeList(writer.u8(split.level), split.inherited, (position) => writePosition(writer, position));
  },
  read: (reader) => ({
    ...readSplit(reader),
    level: reader.u8('level'),
    inherited: readList(reader, () => readPosition(reader)),
  }),
};
