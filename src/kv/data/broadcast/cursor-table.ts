/** Keeps the positions of cursors in the memory of every node. See docs/design/redis.md. */
import * as z from 'zod';
import type { NodeId } from '../../../raft/index.ts';
import type { CursorStore } from '../../api/index.ts';
import { FairSet } from '../../api/limits/fair-set.ts';
import type { Rpc } from '../../cluster/rpc/rpc.ts';
import { defineMethod, Method } from '../../cluster/rpc/typed-rpc.ts';

/** A position is about one key, so a full table takes 2 MiB with typical keys, and 10 MiB with the longest. */
export const MAX_CURSORS = 8_192;
const TIMEOUT_MS = 2_000;

const saveMethod = defineMethod(
  Method.SaveCursor,
  z.object({ name: z.string(), position: z.string(), client: z.string() }),
  z.null(),
);
const findMethod = defineMethod(Method.FindCursor, z.string(), z.string().nullable());

export class CursorTable implements CursorStore {
  readonly #rpc: Rpc;
  readonly #peers: () => readonly NodeId[];
  readonly #positions = new Map<string, string>();
  readonly #names = new FairSet<string>();

  /** @param peers returns the other nodes that respond */
  constructor(rpc: Rpc, peers: () => readonly NodeId[]) {
    this.#rpc = rpc;
    this.#peers = peers;
    rpc.serve(saveMethod, ({ name, position, client }) => {
      this.#add(name, position, client);
      return null;
    });
    rpc.serve(findMethod, (name) => this.#positions.get(name) ?? null);
  }

  /** Does not wait for the peers, because one that lacks the position asks for it. */
  save(name: string, position: string, client: string): void {
    this.#add(name, position, client);
    for (const peer of this.#peers()) void this.#rpc.request(peer, saveMethod, { name, position, client }, TIMEOUT_MS);
  }

  async find(name: string): Promise<string | null> {
    const position = this.#positions.get(name);
    if (position !== undefined) return position;
    return new Promise((resolve) => {
      const requests = this.#peers().map(async (peer) => {
        const result = await this.#rpc.request(peer, findMethod, name, TIMEOUT_MS);
        if (result.kind === 'reply' && result.value !== null) resolve(result.value);
      });
      void Promise.all(requests).then(() => resolve(null));
    });
  }

  #add(name: string, position: string, client: string): void {
    this.#positions.set(name, position);
    this.#names.add(name, client);
    if (this.#names.size <= MAX_CURSORS) return;
    const oldest = this.#names.oldestOfLargest()!;
    this.#names.delete(oldest);
    this.#positions.delete(oldest);
  }
}
