/** Loads the rows of synchronous commands and queries, so that they do not block on the disk. */
import type { RowHold, StateRows } from '../../../../raft/index.js';

/** Returns false if the row is in memory now. Otherwise loads it and keeps it there while `loaded` runs. */
export function loadRow({ loader }: StateRows, key: Uint8Array, loaded: (error?: Error) => void): boolean {
  if (loader === undefined || loader.isCached(key)) return false;
  const hold = loader.hold();
  const load = hold.add([key]);
  if (load === null) hold.release();
  else void load.then(() => loaded(), loaded).then(hold.release);
  return load !== null;
}

/** Returns a query's result. The query is aborted at a missing row and called again after the load, on a later state. */
export async function queryRows<T>({ loader }: StateRows, query: () => T): Promise<T> {
  if (loader === undefined) return query();
  const hold = loader.hold();
  let result!: T;
  const run = (): void => {
    result = query();
  };
  try {
    for (let load = hold.attempt(run); load !== null; load = hold.attempt(run)) await load;
    return result;
  } finally {
    hold.release();
  }
}

/** How many rows `loadInSteps` loads between two checks of their size. */
export const ROWS_PER_LOAD = 64;

const rowsInOrder = new WeakMap<object, readonly Buffer[]>();

/**
 * Implements `load` for a command that stops reading once its rows exceed `maxBytes`. A small request can name a
 * thousand of the largest values, and the shard applies nothing while they load. So this loads no more than is needed.
 * @param list returns the rows in the order in which the command reads them.
 */
export function loadInSteps(
  command: object,
  list: () => readonly Buffer[],
  hold: RowHold,
  maxBytes: number,
): Promise<void> | null {
  let held = hold.totals();
  if (held.rows === 0) rowsInOrder.set(command, list());
  const rows = rowsInOrder.get(command)!;
  for (; held.rows < rows.length && held.bytes <= maxBytes; held = hold.totals()) {
    const load = hold.add(rows.slice(held.rows, held.rows + ROWS_PER_LOAD));
    if (load !== null) return load;
  }
  return null;
}
