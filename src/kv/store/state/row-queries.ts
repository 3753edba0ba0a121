/** Runs synchronous queries on the applied state once their rows are in memory, so that they do not block on the disk. */
import type { StateRows } from '../../../raft/index.js';

/** Returns false if the row is in memory now. Otherwise loads it and keeps it there while `loaded` runs. */
export function loadRow({ loader }: StateRows, key: Uint8Array, loaded: (error?: Error) => void): boolean {
  if (loader === undefined || loader.isCached(key)) return false;
  const hold = loader.hold();
  const load = hold.add([key]);
  if (load === null) hold.release();
  else void load.then(() => loaded(), loaded).then(hold.release);
  return load !== null;
}

/** Returns the result of a query that has no side effects. It starts over after each load, on the state of that time. */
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
