/** What nodes pass to each other in memory, without a log. See docs/design/redis.md. */

/** Positions of iterations, for protocols whose cursors are too short to contain one. */
export interface CursorStore {
  /**
   * Makes a position known on all nodes, until newer ones displace it. A name must always have the same position.
   * @param client the one that has the most positions loses its oldest
   */
  save(name: string, position: string, client: string): void;
  /** Resolves to null if no reachable node has it. */
  find(name: string): Promise<string | null>;
}
