/** Collects the figures of INFO, which must not depend on the node that a load balancer has chosen. */
import { LRUCache } from 'lru-cache';
import * as z from 'zod';
import type { Caller } from '../../api/auth/access.ts';
import type { KeyEstimate, KvService } from '../../api/index.ts';
import { databasePrefix, REDIS_DATABASES } from '../../api/redis/redis-keys.ts';
import type { Figures, Totals } from '../commands/definition.ts';
import { grantedPrefixes } from '../keyspace/grants.ts';
import { toBuffer } from '../protocol/reply.ts';

/** Some clients send INFO whenever they connect, so an outage must not delay it for long. */
const TIMEOUT_MS = { totals: 500, keys: 2_000, keysInBackground: 20_000 } as const;
/** A token's estimate is reused for this many times as long as it took, which bounds the load that INFO can cause. */
const REUSE_FACTOR = 10;
const MAX_PREFIXES = 64;

type Databases = ReadonlyMap<number, KeyEstimate>;

export class ServerFigures implements Figures {
  readonly #kv: KvService;
  readonly #monotonicMs: () => number;
  readonly #startMs: number;
  readonly #local: () => Totals;
  readonly #queryTotals;
  /** The latest totals of each peer. They stand in for a late response, so that the counters do not fall and rise again. */
  readonly #peerTotals = new Map<string, Totals>();
  /** By the prefixes that they cover. */
  readonly #estimates = new LRUCache<string, { result: Promise<Databases>; untilMs: number }>({ max: 64 });

  constructor(kv: KvService, monotonicMs: () => number, local: () => Totals) {
    this.#kv = kv;
    this.#monotonicMs = monotonicMs;
    this.#startMs = monotonicMs();
    this.#local = local;
    const response = z.record(z.string(), z.number());
    this.#queryTotals = kv.peers.define(
      { kind: 'totals', request: z.null(), response, timeoutMs: TIMEOUT_MS.totals },
      local,
    );
  }

  get uptimeMs(): number {
    return this.#monotonicMs() - this.#startMs;
  }

  async totals(): Promise<Totals> {
    const nodes = this.#kv.peers.nodes();
    const responses = await this.#queryTotals(null, nodes);
    for (const node of this.#peerTotals.keys()) if (!nodes.includes(node)) this.#peerTotals.delete(node);
    for (const [node, totals] of responses) if (totals) this.#peerTotals.set(node, totals);
    const sums: Record<string, number> = {};
    for (const totals of [this.#local(), ...this.#peerTotals.values()])
      for (const [name, value] of Object.entries(totals)) sums[name] = (sums[name] ?? 0) + value;
    return sums;
  }

  databases({ principal }: Caller): Promise<Databases> {
    const granted = Array.from({ length: REDIS_DATABASES }, (_, database) =>
      grantedPrefixes(principal, 'read', databasePrefix(database)).map((prefix) => ({ database, prefix })),
    ).flat();
    const covered = granted.slice(0, MAX_PREFIXES);
    const [id, startMs] = [JSON.stringify(covered), this.#monotonicMs()];
    const cached = this.#estimates.get(id);
    if (cached !== undefined && startMs < cached.untilMs) return cached.result;
    if (this.#kv.unreachableShards().length > 0) return cached?.result ?? Promise.resolve(new Map());
    const estimate = async (timeoutMs: number): Promise<Databases | null> => {
      const prefixes = covered.map(({ prefix }) => toBuffer(prefix));
      const estimates = await this.#kv.estimateKeys(prefixes, timeoutMs);
      return estimates && sumByDatabase(covered, estimates);
    };
    const reuseUntilMs = (): number => startMs + REUSE_FACTOR * (this.#monotonicMs() - startMs);
    const result: Promise<Databases> = estimate(TIMEOUT_MS.keys).then((sums) => {
      const untilMs = reuseUntilMs();
      if (sums !== null) {
        entry.untilMs = untilMs;
        return sums;
      }
      // An estimate takes over a hundred reads in a row. On a busy machine it can time out every time, and INFO would
      // never report any keys. Repeat it with more time, for the calls that follow.
      void estimate(TIMEOUT_MS.keysInBackground).then((late) => {
        if (late !== null) entry.result = Promise.resolve(late);
        entry.untilMs = late === null ? untilMs : reuseUntilMs();
      });
      return cached?.result ?? new Map();
    });
    const entry = { result, untilMs: Number.POSITIVE_INFINITY };
    this.#estimates.set(id, entry);
    return result;
  }
}

function sumByDatabase(ranges: readonly { readonly database: number }[], estimates: readonly KeyEstimate[]): Databases {
  const sums = new Map<number, KeyEstimate>();
  for (const [i, { keys, expiring, ttlSumMs }] of estimates.entries()) {
    const { database } = ranges[i]!;
    const sum = sums.get(database) ?? { keys: 0, expiring: 0, ttlSumMs: 0 };
    sums.set(database, { keys: sum.keys + keys, expiring: sum.expiring + expiring, ttlSumMs: sum.ttlSumMs + ttlSumMs });
  }
  return sums;
}
