/** Caches the scripts that a node has seen, separately for each access token. */
import { createHash } from 'node:crypto';
import type { Bytes } from '../protocol/reply.ts';
import type { Script } from '../steps/step.ts';

const MIB = 1_048_576;
export const MAX_TOKEN_CACHE_BYTES = 5 * MIB;
export const MAX_CACHE_BYTES = 20 * MIB;
/** The memory that a script takes besides its source. */
const ENTRY_BYTES = 512;

/** Each map is by SHA-1, with the least recently used script first. */
interface TokenScripts {
  /** From SCRIPT LOAD. They are evicted last, because a client may not be prepared to send them again. */
  readonly loaded: Map<string, Script>;
  readonly evaluated: Map<string, Script>;
  bytes: number;
}

export class ScriptCache {
  readonly #tokens = new Map<string, TokenScripts>();
  #bytes = 0;

  find(token: string, sha: string): Script | undefined {
    const scripts = this.#tokens.get(token);
    const map = scripts?.loaded.has(sha) ? scripts.loaded : scripts?.evaluated;
    const script = map?.get(sha);
    if (script === undefined) return undefined;
    map!.delete(sha);
    map!.set(sha, script);
    return script;
  }

  add(token: string, source: Bytes, origin: 'loaded' | 'evaluated'): Script {
    const sha = createHash('sha1').update(source, 'latin1').digest('hex');
    const known = this.find(token, sha);
    const scripts = this.#tokens.get(token) ?? { loaded: new Map(), evaluated: new Map(), bytes: 0 };
    if (known !== undefined) {
      if (origin === 'loaded' && scripts.evaluated.delete(sha)) scripts.loaded.set(sha, known);
      return known;
    }
    const bytes = ENTRY_BYTES + source.length;
    while (scripts.bytes > 0 && scripts.bytes + bytes > MAX_TOKEN_CACHE_BYTES) this.#evict(token);
    // Evict from the token that uses the most space, so that one token's flood cannot displace the others' scripts.
    while (this.#bytes > 0 && this.#bytes + bytes > MAX_CACHE_BYTES) this.#evict(this.#largest());
    const script = { sha, source, isInvalid: false, wasFast: false, wasSlow: false };
    scripts[origin].set(sha, script);
    scripts.bytes += bytes;
    this.#bytes += bytes;
    this.#tokens.set(token, scripts);
    return script;
  }

  originOf(token: string, sha: string): 'loaded' | 'evaluated' {
    return this.#tokens.get(token)?.loaded.has(sha) ? 'loaded' : 'evaluated';
  }

  /** Lists the SHA-1 of each token's scripts from SCRIPT LOAD. */
  loaded(): [token: string, shas: string[]][] {
    return Array.from(this.#tokens, ([token, { loaded }]) => [token, [...loaded.keys()]]);
  }

  flush(token: string): void {
    this.#bytes -= this.#tokens.get(token)?.bytes ?? 0;
    this.#tokens.delete(token);
  }

  #largest(): string {
    let [largest, most] = ['', 0];
    for (const [token, { bytes }] of this.#tokens) if (bytes > most) [largest, most] = [token, bytes];
    return largest;
  }

  #evict(token: string): void {
    const scripts = this.#tokens.get(token)!;
    const map = scripts.evaluated.size > 0 ? scripts.evaluated : scripts.loaded;
    const { sha, source } = map.values().next().value!;
    map.delete(sha);
    scripts.bytes -= ENTRY_BYTES + source.length;
    this.#bytes -= ENTRY_BYTES + source.length;
    if (scripts.bytes === 0) this.#tokens.delete(token);
  }
}
