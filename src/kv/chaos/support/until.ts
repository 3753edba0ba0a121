/** Waits for a condition by polling. */

const POLL_MS = 25;

/** Polls until `probe` returns a value other than null, undefined or false. On timeout, reports its last error. */
export async function until<T>(
  what: string,
  timeoutMs: number,
  probe: () => Promise<T | null | false | undefined>,
  pollMs = POLL_MS,
): Promise<T> {
  const deadline = performance.now() + timeoutMs;
  let last: unknown;
  for (;;) {
    try {
      const value = await probe();
      if (value !== null && value !== undefined && value !== false) return value;
      last = undefined;
    } catch (error) {
      last = error;
    }
    if (performance.now() > deadline)
      throw new Error(
        `timed out after ${timeoutMs} ms waiting for ${what}${last === undefined ? '' : ` (${String(last)})`}`,
      );
    await new Promise((done) => setTimeout(done, pollMs));
  }
}
