/** The lowest and highest feature level at which this node can run. See docs/design/upgrades.md. */
import * as z from 'zod';
import { defineMethod, Method } from '../rpc/typed-rpc.ts';

/** Makes a node durably raise the minimum level of its data directory. The response is the node's incarnation. */
export const raiseMinLevelMethod = defineMethod(Method.RaiseMinLevel, z.object({ level: z.int().min(1) }), z.string());

export class NodeLevels {
  /** The highest level that this node supports. */
  readonly supported: number;
  readonly #save: (level: number) => void;
  #min: number;

  /** `save` stores a new minimum level, and must be durable on return. */
  constructor(supported: number, min: number, save: (level: number) => void) {
    this.supported = supported;
    this.#min = min;
    this.#save = save;
  }

  /** The lowest active level at which this node serves clients: that of the previous release. */
  get lowestServed(): number {
    return this.supported - 1;
  }

  /** The minimum level of the data directory. A build that does not support it refuses to start there. */
  get min(): number {
    return this.#min;
  }

  /** @throws if this node does not support the level, or cannot save it */
  raiseMin(level: number): void {
    if (level <= this.#min) return;
    if (level > this.supported) throw new Error(`this build does not support feature level ${level}`);
    this.#save(level);
    this.#min = level;
  }
}
