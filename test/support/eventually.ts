/** Checks the condition on every turn of the event loop until it holds. Unlike `vi.waitFor`, advances no fake timer. */
export async function eventually(holds: () => boolean): Promise<void> {
  while (!holds()) await new Promise(setImmediate);
}
