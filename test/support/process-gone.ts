/**
 * Thrown when a killed process uses a port. The rest of the interrupted event still runs (see clock.ts) but must have
 * no effect. This error never indicates a bug.
 */
export class ProcessGone extends Error {}

/** Returns a promise that never settles, for calls made by a dead process. */
export const never = <T>(): Promise<T> => new Promise<T>(() => {});
