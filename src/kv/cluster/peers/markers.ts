/**
 * Facts that a node has observed and must still know after a restart, before it reaches any peer. Each is a name that
 * is either present or absent. They are local to the node, so they need no feature level.
 */

type SaveMarker = (name: string, isPresent: boolean) => void;

export class Markers {
  /** Oldest first. */
  readonly #names: Set<string>;
  readonly #save: SaveMarker;

  /**
   * @param save must be durable on return
   * @param fatal receives the errors of `save`, because the node must not rely on a marker that a restart would lose
   */
  constructor(saved: Iterable<string>, save: SaveMarker, fatal: (error: Error) => void) {
    this.#names = new Set(saved);
    this.#save = (name, isPresent) => {
      try {
        save(name, isPresent);
      } catch (error) {
        fatal(error as Error);
      }
    };
  }

  has(name: string): boolean {
    return this.#names.has(name);
  }

  /** Oldest first. */
  withPrefix(prefix: string): string[] {
    return [...this.#names].filter((name) => name.startsWith(prefix));
  }

  add(name: string): void {
    if (this.#names.has(name)) return;
    this.#names.add(name);
    this.#save(name, true);
  }

  delete(name: string): void {
    if (this.#names.delete(name)) this.#save(name, false);
  }
}
