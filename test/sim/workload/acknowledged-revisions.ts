/** Records when each revision of a key was acknowledged, to check reads with a staleness bound. */
export class AcknowledgedRevisions {
  /** By key; revisions and times ascend. */
  readonly #keys = new Map<string, { readonly revision: number; readonly atMs: number }[]>();

  record(key: string, revision: number, nowMs: number): void {
    const all = this.#keys.get(key) ?? [];
    this.#keys.set(key, all);
    // A late response may carry an older revision.
    if (revision > (all.at(-1)?.revision ?? 0)) all.push({ revision, atMs: nowMs });
  }

  /** Returns the newest revision acknowledged by `atMs`, or 0. */
  newestAt(key: string, atMs: number): number {
    return this.#keys.get(key)?.findLast((one) => one.atMs <= atMs)?.revision ?? 0;
  }
}
