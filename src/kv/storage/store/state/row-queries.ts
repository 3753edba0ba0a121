/** Loads the rows of synchronous commands and queries, so that they do not block on the disk. */
import type { RowPins, StateRows } from '../../../../raft/index.ts';

/**
 * Returns false if the row is in memory now. Otherwise loads it and keeps it there while `loaded` runs.
 * @param isWanted see `RowPins.add`
 */
export function loadRow(
  { loader }: StateRows,
  key: Uint8Array,
  loaded: (error?: Error) => void,
  isWanted?: () => boolean,
): boolean {
  if (loader === undefined || loader.isCached(key)) return false;
  const pins = loader.newPins();
  const load = pins.add([key], isWanted);
  if (load === null) pins.release();
  else void load.then(() => loaded(), loaded).then(pins.release);
  return load !== null;
}

/** Calls `load` until it has nothing more to wait for, and then `query`, while the loaded rows are still in memory. */
export async function afterLoading<T>(
  loader: StateRows['loader'],
  load: (pins: RowPins) => Promise<void> | null,
  query: () => T | Promise<T>,
): Promise<T> {
  if (loader === undefined) return query();
  const pins = loader.newPins();
  try {
    for (let loading = load(pins); loading !== null; loading = load(pins)) await loading;
    return query();
  } finally {
    pins.release();
  }
}

/** Returns a query's result. The query is aborted at a missing row and called again after the load, on a later state. */
export function queryRows<T>({ loader }: StateRows, query: () => T): Promise<T> {
  let result!: T;
  const run = (): void => {
    result = query();
  };
  return afterLoading(loader, (pins) => pins.attempt(run), loader === undefined ? query : () => result);
}

/** How many rows are loaded between two checks of their size. */
export const ROWS_PER_LOAD = 64;
/** The same for rows that are expected to be large. Five values of the default maximum size exceed a response. */
const LARGE_ROWS_PER_LOAD = 5;

/**
 * Yields each group of rows before it reads them, so that what it has read can decide whether it goes on.
 * Declare such generators at the top level: V8 builds a new prototype for each nested one, which takes microseconds.
 */
export type RowSteps<Result = void> = Generator<readonly Buffer[], Result, void>;

type IsLarge = (row: Buffer) => boolean;

/** Returns the rows from `from` on that are loaded together. */
export function nextStep(
  rows: readonly Buffer[],
  from: number,
  isLarge?: IsLarge,
  maxRows = ROWS_PER_LOAD,
  maxLarge = LARGE_ROWS_PER_LOAD,
): Buffer[] {
  const step = rows.slice(from, from + maxRows);
  let large = 0;
  const last = isLarge ? step.findIndex((row) => isLarge(row) && ++large === maxLarge) : -1;
  return last < 0 ? step : step.slice(0, last + 1);
}

/** Yields `rows` in order, and stops after the step in which their size exceeds `maxBytes`. */
export function* stepsUpTo(rows: readonly Buffer[], maxBytes: number, pins: RowPins, isLarge?: IsLarge): RowSteps {
  const endBytes = pins.totals().bytes + maxBytes;
  // Under a low limit, a whole step of large rows would be several times what the command reads.
  const maxLarge = Math.min(LARGE_ROWS_PER_LOAD, Math.floor(maxBytes / 2 ** 20) + 1);
  for (let from = 0; from < rows.length && pins.totals().bytes <= endBytes;) {
    const step = nextStep(rows, from, isLarge, ROWS_PER_LOAD, maxLarge);
    from += step.length;
    yield step;
  }
}

const stepsInProgress = new WeakMap<RowPins, Iterator<readonly Buffer[]>>();

/**
 * Implements `load` for a command that stops reading at a limit. A small request can name a thousand of the largest
 * values, and the shard applies nothing while they load. So this loads no more than is needed.
 */
export function loadInSteps(pins: RowPins, start: () => Iterator<readonly Buffer[]>): Promise<void> | null {
  if (pins.totals().rows === 0) stepsInProgress.set(pins, start());
  const steps = stepsInProgress.get(pins)!;
  for (let step = steps.next(); !step.done; step = steps.next()) {
    const load = pins.add(step.value);
    if (load !== null) return load;
  }
  return null;
}

/** Returns the result of steps whose rows have been loaded already. */
export function resultOf<Result>(steps: RowSteps<Result>): Result {
  let step = steps.next();
  while (!step.done) step = steps.next();
  return step.value;
}
