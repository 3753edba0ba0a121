/** Renders a page of a log as JSON. */
import { formatLogCursor } from '../../../api/data/log-keys.ts';
import { ByteWriter } from '../../../api/format/byte-writer.ts';
import type { LogConsumer, LogPage } from '../../../api/index.ts';
import { writeRecord } from '../keys/list-response.ts';

const BEFORE_POSITION = Buffer.from('{"position":"');
const BEFORE_CURSOR = Buffer.from('","cursor":"');
/** The usual size of an entry, apart from its value. */
const ENTRY_BYTES = 200;

export function renderLogPage(
  { entries, cursor, first, last }: LogPage,
  consumers: readonly LogConsumer[] | null,
): Buffer {
  const out = new ByteWriter(entries.reduce((sum, { value }) => sum + ENTRY_BYTES + value.length, ENTRY_BYTES));
  let position = cursor.position - BigInt(entries.length);
  let [lastMs, timeMembers] = [-1, Buffer.alloc(0)];
  out.latin1('{"entries":[');
  for (const entry of entries) {
    const appendedMs = entry.stamp?.appendedMs ?? 0;
    // The entries of a busy log share their times.
    if (appendedMs !== lastMs)
      timeMembers = Buffer.from(`-${appendedMs}","appended_at":${appendedMs || null},`, 'latin1');
    lastMs = appendedMs;
    if (entry !== entries[0]) out.latin1(',');
    const digits = String(++position);
    out.raw(BEFORE_POSITION).latin1(digits).raw(BEFORE_CURSOR).latin1(digits).raw(timeMembers);
    writeRecord(out, entry, true).latin1('}');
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
