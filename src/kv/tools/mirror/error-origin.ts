/** Records which cluster an error came from. Both have shards named `s1` and nodes named `n1`, so its text does not say. */
const sourceErrors = new WeakSet<Error>();

/** Rethrows the error of a request to the source. */
export function fromSource(error: unknown): never {
  if (error instanceof Error) sourceErrors.add(error);
  throw error;
}

export const originOf = (error: Error) => (sourceErrors.has(error) ? 'source' : 'destination');
