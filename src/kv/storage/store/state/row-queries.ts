/** Loads the rows of synchronous commands and queries, so that they do not block on the disk. */
import type { RowPins, StateRows } from '../../../../raft/index.ts';

/** Returns false if the row is in memory now. Otherwise loads it and keeps it there while `loaded` runs. */
export function loadRow({ loader }: StateRows, key: Uint8Array, loaded: (error?: Error) => void): boolean {
  if (loader === undefined || loader.isCached(key)) return false;
  const pins = loader.newPins();
  const load = pins.add([key]);
  if (load === null) pins.release();
  else void load.then(() => loaded(), loaded).then(pins.release);
  return load !== null;
}

/** Returns a query's result. The query is aborted at a missing row and called again after the load, on a later state. */
export async function queryRows<T>({ loader }: StateRows, query: () => T): Promise<T> {
  if (loader === undefined) return query();
  const pins = loader.newPins();
  let result!: T;
  const run = (): void => {
    result = query();
  };
  try {
    for (let load = pins.attempt(run); load !== null; load = pins.attempt(run)) await load;
    return result;
  } finally {
    pins.release();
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
  pins: RowPins,
  maxBytes: number,
): Promise<void> | null {
  let pinned = pins.totals();
  if (pinned.rows === 0) rowsInOrder.set(command, list());
  const rows = rowsInOrder.get(command)!;
  for (; pinned.rows < rows.length && pinned.bytes <= maxBytes; pinned = pins.totals()) {
    const load = pins.add(rows.slice(pinned.rows, pinned.rows + ROWS_PER_LOAD));
    if (load !== null) return load;
  }
  return null;
}
