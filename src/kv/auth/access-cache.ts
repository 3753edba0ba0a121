/**
 * A node's copy of the roles and tokens. It is confirmed by linearizable reads of the controller: a local controller
 * replica alone would not do, because it cannot tell that it is out of date.
 */
import { LRUCache } from 'lru-cache';
import type { Clock } from '../../raft/index.ts';
import { type AccessTable, type StoredToken, tokenId } from '../../shardctrl/index.ts';
import type { Principal } from '../api/auth/access.ts';
import { sharedRead } from '../cluster/rpc/shared-read.ts';
import { createPrincipal, Role } from './principal.ts';

/** The pause after each read. Limits the load that unknown tokens can put on the controller. */
const READ_GAP_MS = 25;
const MAX_REMOVED_TOKENS = 10_000;

interface AccessCacheOptions {
  readonly clock: Clock;
  /** Returns the current table, `known` itself if it is unchanged, or null on failure. */
  readonly read: (known: AccessTable | null) => Promise<AccessTable | null>;
  readonly failed: (error: unknown) => void;
}

export class AccessCache {
  readonly #options: AccessCacheOptions;
  #table: AccessTable | null = null;
  #roles = new Map<string, Role>();
  /** The tokens by their hash. A token's principal is built on first use. */
  #tokens = new Map<string, { readonly token: StoredToken; principal?: Principal }>();
  /** The roles of the controller's former tokens, by id. */
  #formerRoles = new Map<string, readonly string[]>();
  /** The same for the tokens that this process has seen disappear. Below feature level 6, the controller keeps none. */
  readonly #removedRoles = new LRUCache<string, readonly string[]>({ max: MAX_REMOVED_TOKENS });
  /** When the last successful read began. */
  #confirmed = { monotonicMs: Number.NEGATIVE_INFINITY, wallMs: Number.NEGATIVE_INFINITY };
  /** Resolves to true once the cache has every change made before this call, or to false on failure. */
  readonly refresh: () => Promise<boolean>;

  constructor(options: AccessCacheOptions) {
    this.#options = options;
    this.refresh = sharedRead(options.clock, READ_GAP_MS, () => this.#read());
  }

  /** Infinity before the first read. Uses both clocks, because the monotonic one stops during a host suspend. */
  get ageMs(): number {
    const { clock } = this.#options;
    return Math.max(clock.monotonicMs() - this.#confirmed.monotonicMs, clock.wallMs() - this.#confirmed.wallMs);
  }

  /** True if the cluster had no stored tokens at the last read. False before the first read. */
  get isEmpty(): boolean {
    return this.#table?.tokens.length === 0;
  }

  /** Looks up a token by its hash. The caller must check the token's expiry and the age of the cache. */
  find(hash: string): Principal | undefined {
    const entry = this.#tokens.get(hash);
    if (entry === undefined) return undefined;
    const { name, roles, expires_ms: expiresMs } = entry.token;
    entry.principal ??= createPrincipal({ id: tokenId(hash), name, roles, expiresMs }, this.#roles);
    return entry.principal;
  }

  /** Returns the roles that a token has, or had when it was revoked or expired. Undefined if they are unknown. */
  lastRolesOf(hash: string): readonly string[] | undefined {
    const id = tokenId(hash);
    return this.#tokens.get(hash)?.token.roles ?? this.#formerRoles.get(id) ?? this.#removedRoles.get(id);
  }

  async #read(): Promise<boolean> {
    const { clock, read, failed } = this.#options;
    const began = { monotonicMs: clock.monotonicMs(), wallMs: clock.wallMs() };
    const table = await read(this.#table).catch(failed);
    if (!table) return false;
    if (table !== this.#table) {
      const earlier = this.#table?.tokens ?? [];
      this.#table = table;
      this.#roles = new Map(table.roles.map(({ name, grants, limits }) => [name, new Role(grants, limits)]));
      this.#tokens = new Map(table.tokens.map((token) => [token.hash, { token }]));
      this.#formerRoles = new Map(table.formerTokens?.map(({ id, roles }) => [id, roles]));
      for (const { hash, roles } of earlier) if (!this.#tokens.has(hash)) this.#removedRoles.set(tokenId(hash), roles);
    }
    this.#confirmed = began;
    return true;
  }
}
