/**
 * Lowe's cache of visited configurations (placed operations and state). An entry also covers configurations that cost
 * more or have used more open operations, since those permit no additional continuation.
 */
export class VisitedConfigurations {
  readonly #known = new Map<string, (readonly number[])[]>();

  /** Adds a configuration. Returns false if an earlier entry covers it. */
  add(placed: string, state: string, cost: number, used: readonly number[]): boolean {
    const name = `${placed} ${state}`;
    const known = this.#known.get(name);
    if (known === undefined) {
      this.#known.set(name, [[cost, ...used]]);
      return true;
    }
    const asGood = (other: readonly number[]): boolean =>
      other[0]! <= cost && used.every((count, group) => other[group + 1]! <= count);
    if (known.some(asGood)) return false;
    known.push([cost, ...used]);
    return true;
  }
}
