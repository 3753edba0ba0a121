/** Scans a range of rows in pages. */

import type { EngineRow, Work } from '../../../../raft/index.ts';
import { keyAfter } from '../format/key-layout.ts';
import type { Eras } from '../state/departures.ts';
import type { RowReader } from '../state/slot-table.ts';
import type { RowSet } from '../state/unowned-rows.ts';

/** An engine snapshot, and the rows in it that scans skip. */
export interface ScanSource extends RowReader {
  readonly unowned: RowSet;
  readonly eras: Eras;
}

export interface ScanPace {
  /** The size of the next page. Each page costs an iterator and three thread switches, so it should not be tiny. */
  readonly step: Work;
  /** Called with the size of each page. Resolves when the next page may be read, or to false to cancel the scan. */
  afterPage(page: Work): Promise<boolean>;
}

/**
 * Calls `visit` for each row in order until it returns false. Returns false only if `pace` cancelled the scan.
 * @param value stands in for the rows' values if they are not needed, which halves the cost
 */
export async function eachRow(
  reader: ScanSource,
  from: Buffer,
  to: Buffer,
  pace: ScanPace,
  visit: (row: EngineRow) => boolean,
  value?: Buffer,
): Promise<boolean> {
  for (let gte = from; ;) {
    const { rows: limit, bytes: maxBytes } = pace.step;
    const page = await reader.range({ gte, lt: to, limit, maxBytes, ...(value && { value }) });
    let bytes = 0;
    for (const row of page) {
      if (!reader.unowned.hasRow(row.key) && !visit(row)) return true;
      bytes += row.key.length + row.value.length;
    }
    const last = page.at(-1);
    if (last === undefined) return true;
    gte = keyAfter(last.key);
    if (!(await pace.afterPage({ rows: page.length, bytes }))) return false;
  }
}
