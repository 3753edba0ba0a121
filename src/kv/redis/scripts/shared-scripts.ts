/**
 * Makes the script caches of all nodes act as one, because a load balancer sends a client's connections to any of them.
 * See docs/design/redis.md.
 */
import * as z from 'zod';
import type { PeerQueries } from '../../api/index.ts';
import { toBuffer } from '../protocol/reply.ts';
import type { ScriptCache } from './script-cache.ts';

/** A response ends with the script that reaches this size. */
const PAGE_BYTES = 1_048_576;

const shas = z.array(z.string());
const copies = z.array(
  z.object({ token: z.string(), source: z.instanceof(Buffer), origin: z.enum(['loaded', 'evaluated']) }),
);
type Copies = z.infer<typeof copies>;

const query = <Request, Response>(kind: string, request: z.ZodType<Request>, response: z.ZodType<Response>) =>
  ({ kind: `${kind}_scripts`, request, response, timeoutMs: 2_000 }) as const;

export class SharedScripts {
  readonly cache: ScriptCache;
  readonly #peers: PeerQueries;
  readonly #send;
  /** The peers whose loaded scripts have been copied since they last became reachable. */
  #copied: string[] = [];
  #isCopying = false;

  constructor(cache: ScriptCache, peers: PeerQueries) {
    this.cache = cache;
    this.#peers = peers;
    const named = z.tuple([z.string(), shas]);
    this.#send = {
      add: peers.define(query('add', copies, z.void()), (scripts) => this.#add(scripts)),
      find: peers.define(query('find', named, copies), ([token, wanted]) => this.#copiesOf(token, wanted)),
      list: peers.define(query('list', z.null(), z.array(named)), () => cache.loaded()),
      flush: peers.define(query('flush', z.string(), z.void()), (token) => cache.flush(token)),
    };
  }

  /** Sends scripts of the cache to the other nodes. */
  async publish(token: string, loaded: readonly string[]): Promise<void> {
    await this.#send.add(this.#copiesOf(token, loaded, Number.POSITIVE_INFINITY));
  }

  /** Copies those of the scripts that only other nodes have. Resolves to false if a node in `from` has not responded. */
  async fetch(token: string, wanted: readonly string[], from = this.#peers.nodes()): Promise<boolean> {
    const isMissing = (sha: string): boolean => this.cache.find(token, sha) === undefined;
    for (let missing = wanted.filter(isMissing); missing.length > 0;) {
      const responses = await this.#send.find([token, missing], from);
      for (const scripts of responses.values()) this.#add(scripts ?? []);
      if (missing.every(isMissing)) return responses.size === from.length;
      missing = missing.filter(isMissing);
    }
    return true;
  }

  async flush(token: string): Promise<void> {
    this.cache.flush(token);
    await this.#send.flush(token);
  }

  /** Copies the loaded scripts of newly reachable peers. Without it, a rolling restart would lose those not in use. */
  async catchUp(): Promise<void> {
    if (this.#isCopying) return;
    this.#isCopying = true;
    const nodes = this.#peers.nodes();
    this.#copied = this.#copied.filter((node) => nodes.includes(node));
    for (const node of nodes.filter((each) => !this.#copied.includes(each))) {
      const lists = (await this.#send.list(null, [node])).get(node);
      let isComplete = lists !== undefined;
      for (const [token, loaded] of lists ?? []) isComplete &&= await this.fetch(token, loaded, [node]);
      if (isComplete) this.#copied.push(node);
    }
    this.#isCopying = false;
  }

  #add(scripts: Copies): void {
    for (const { token, source, origin } of scripts) this.cache.add(token, source.toString('latin1'), origin);
  }

  #copiesOf(token: string, wanted: readonly string[], maxBytes = PAGE_BYTES): Copies {
    let bytes = 0;
    return wanted.flatMap((sha) => {
      const script = bytes < maxBytes ? this.cache.find(token, sha) : undefined;
      if (script === undefined || script.isInvalid) return [];
      bytes += script.source.length;
      return { token, source: toBuffer(script.source), origin: this.cache.originOf(token, sha) };
    });
  }
}
