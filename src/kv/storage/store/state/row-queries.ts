/** Runs synchronous queries on the applied state once their rows are in memory, so that they do not block on the disk. */
import type { StateRows } from '../../../../raft/index.js';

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
