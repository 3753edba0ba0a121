/** Renders a page of a log as JSON. */
import { formatLogCursor } from '../../../api/data/log-keys.ts';
import { ByteWriter } from '../../../api/format/byte-writer.ts';
import type { LogConsumer, LogPage } from '../../../api/index.ts';
import { ITEM_BYTES, writeRecord } from '../keys/list-response.ts';

export function renderLogPage(
  { entries, cursor, first, last }: LogPage,
  consumers: readonly LogConsumer[] | null,
): Buffer {
  const out = new ByteWriter(entries.reduce((sum, { value }) => sum + ITEM_BYTES + value.length, ITEM_BYTES));
  let position = cursor.position - BigInt(entries.length);
  out.latin1('{"entries":[');
  for (const [i, entry] of entries.entries()) {
    const [digits, appendedMs] = [String(++position), entry.stamp?.appendedMs ?? 0];
    out.latin1(`${i === 0 ? '' : ','}{"position":"${digits}","cursor":"${digits}-${appendedMs}",`);
    writeRecord(out.latin1(`"appended_at":${appendedMs || null},`), entry, true).latin1('}');
  }
  const rest = {
    first: first === null ? null : String(first),
    last: String(last),
    cursor: formatLogCursor(cursor),
    consumers: consumers?.map(({ name, position }) => ({
      name,
      position: String(position),
      lag: Math.max(0, Number(last - position)),
    })),
  };
  return out.raw(Buffer.from(`],${JSON.stringify(rest).slice(1)}`)).done();
}
