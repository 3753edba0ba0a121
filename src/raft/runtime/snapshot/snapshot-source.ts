/** The two encodings of an outgoing snapshot: the engine's files, or its rows. See docs/design/raft.md, "Snapshots". */
import type { EngineRow, EngineSnapshot, FileExport, StateMachine, Work } from '../../ports.ts';
import { isRuntimeRow, ROWS_END } from '../apply/applied-state.ts';
import { ReplicaCorruptError } from '../context/corruption.ts';
import { bytesOfRows, packRows } from './snapshot-codec.ts';

const PAGE: Work = { rows: 4096, bytes: 256 * 1024 };
/** The cost of checking a row in a file, relative to reading, sending and writing it. */
const CHECK_COST = 1 / 6;

export interface SnapshotPage {
  /** Null after the last page. */
  readonly data: Buffer | null;
  /** The number of rows in `data`. 0 for files. */
  readonly rowCount: number;
  /** What reading the page has cost. */
  readonly work: Work;
}

export interface SnapshotSource {
  readonly encoding: 'files' | 'rows';
  /** Exact for files, and an estimate for rows. */
  readonly totalBytes: number;
  /** Reads the next page. Calls must not overlap. Rejects if the data is corrupt or unreadable. */
  read(step?: Work): Promise<SnapshotPage>;
  close(): Promise<void>;
}

/**
 * The event loop only copies a chunk, which is cheap enough to ignore the throttle's step. But the receiver checks every
 * row. If small rows were charged by size alone, that would take half a core even at the throttle's minimum rate.
 * @param rowCount the approximate number of rows in the files
 */
export const fileSource = (files: FileExport, rowCount: number): SnapshotSource => ({
  encoding: 'files',
  totalBytes: files.totalBytes,
  async read() {
    const data = await files.read();
    const bytes = data?.length ?? 0;
    const rows = Math.round((CHECK_COST * rowCount * bytes) / Math.max(1, files.totalBytes));
    return { data, rowCount: 0, work: { rows, bytes } };
  },
  close: () => files.close(),
});

type RowRules = Pick<StateMachine, 'checkRow' | 'constantRows' | 'snapshotFilter' | 'sizeBytes'>;

/** Checks each row, so that corruption does not spread, and omits the rows that are local to this replica. */
export function rowSource(snapshot: EngineSnapshot, machine: RowRules): SnapshotSource {
  const { constantRows } = machine;
  const includes = machine.snapshotFilter?.();
  const isSent = (row: EngineRow): boolean => {
    const fault = isRuntimeRow(row.key) ? null : machine.checkRow(row.key, row.value);
    if (fault !== null) throw new ReplicaCorruptError(fault);
    return includes?.(row) !== false;
  };
  let gte = Buffer.of(0);
  return {
    encoding: 'rows',
    totalBytes: machine.sizeBytes?.() ?? 0,
    async read(step = PAGE) {
      const page = { gte, maxBytes: Math.min(step.bytes, PAGE.bytes), limit: step.rows };
      const isConstant = constantRows && gte.compare(constantRows.gte) >= 0 && gte.compare(constantRows.lt) < 0;
      let rows = isConstant ? await snapshot.range({ ...constantRows, ...page }) : [];
      if (rows.length === 0) rows = await snapshot.range({ ...page, lt: ROWS_END });
      const work = { rows: rows.length, bytes: bytesOfRows(rows) };
      if (rows.length === 0) return { data: null, rowCount: 0, work };
      gte = Buffer.concat([rows.at(-1)!.key, Buffer.of(0)]);
      const sent = rows.filter(isSent);
      return { data: packRows(sent), rowCount: sent.length, work };
    },
    close: () => snapshot.close(),
  };
}
