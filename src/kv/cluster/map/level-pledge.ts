/**
 * A node's pledge of a feature level: a durable record that keeps any build without that level from starting on the
 * node's data. See docs/design/upgrades.md.
 */
import * as z from 'zod';
import { defineMethod, Method } from '../rpc/typed-rpc.js';

/** Returns the incarnation that made the pledge. */
export const pledgeMethod = defineMethod(Method.Pledge, z.object({ level: z.int().min(0) }), z.string());

export class LevelPledge {
  /** The highest level that this node supports. */
  readonly supported: number;
  readonly #save: (level: number) => void;
  #level: number;

  /** `save` must be durable on return. */
  constructor(supported: number, pledged: number, save: (level: number) => void) {
    this.supported = supported;
    this.#level = pledged;
    this.#save = save;
  }

  get level(): number {
    return this.#level;
  }

  /** @throws if this node does not support the level, or cannot save it */
  raise(level: number): void {
    if (level <= this.#level) return;
    if (level > this.supported) throw new Error(`this build does not support feature level ${level}`);
    this.#save(level);
    this.#level = level;
  }
}
