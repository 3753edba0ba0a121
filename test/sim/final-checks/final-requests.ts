/**
 * Checks that, after recovery, nodes accept writes and every replica serves stale reads locally. The last writes to
 * each shard have a TTL, and must expire on every replica without further traffic.
 */
import type { KvOutcome } from '../../../src/kv/api/index.ts';
import type { SeededRandom } from '../../../src/seeded-random.ts';
import { containsSlot, type ShardMap, shardName, slotOfKey } from '../../../src/shardctrl/index.ts';
import type { SimScheduler } from '../../support/clock.ts';
import type { SimHttp } from '../../support/sim-http.ts';
import { hostsOf, newestMap } from '../cluster/newest-map.ts';
import type { SimNode } from '../cluster/sim-node.ts';

export interface FinalRequestsOptions {
  readonly scheduler: SimScheduler;
  readonly http: Pick<SimHttp, 'client'>;
  readonly random: SeededRandom;
  /** The nodes that are required to serve. */
  readonly nodes: readonly SimNode[];
  readonly shards: ShardMap['shards'];
  readonly failed: (what: string) => void;
}

/** Ample for disks with 150 ms syncs. */
const TIMEOUT_MS = 3_000;
/** Two TTLs, to check that the second key is still tracked after the first expires. */
const TTLS_MS = [300, 700] as const;
/** Generous, because clock faults can delay expiry. */
const GONE_MS = 30_000;
/** A replica that is moved away stops before the map shows it. */
const PUBLISHED_MS = 5_000;
const POLL_MS = 200;
/** Enough candidate keys for all but the smallest shards to own some. */
const CANDIDATE_KEYS: readonly Buffer[] = Array.from({ length: 300 }, (_, i) => Buffer.from(`last/${i}`));
const CONTEXT = { timeoutMs: TIMEOUT_MS, noForward: true, requestId: 'last' };

export class FinalRequests {
  readonly #options: FinalRequestsOptions;
  #finished = false;

  constructor(options: FinalRequestsOptions) {
    this.#options = options;
  }

  get finished(): boolean {
    return this.#finished;
  }

  begin(): void {
    const { failed, nodes, random, shards } = this.#options;
    const running = shards.map(async (shard) => {
      const keys = CANDIDATE_KEYS.filter((name) => containsSlot(shard.slots, slotOfKey(name))).slice(0, TTLS_MS.length);
      await Promise.all(keys.map((key, i) => this.#writeAndExpire(shard, key, TTLS_MS[i]!, random.pick(nodes).id)));
    });
    Promise.all(running)
      .catch((error: unknown) => failed(`after recovery, ${(error as Error).message}`))
      .finally(() => {
        this.#finished = true;
      });
  }

  async #writeAndExpire(
    { id, members }: ShardMap['shards'][number],
    key: Buffer,
    ttlMs: number,
    entryNode: string,
  ): Promise<void> {
    const { http, nodes, random } = this.#options;
    const client = http.client({ endpoints: [`http://${entryNode}:80`], timeoutMs: TIMEOUT_MS, direct: false, random });
    try {
      await client.put(key, 'last', { ttlMs }).catch((error: unknown) => {
        throw new Error(`${entryNode} rejected a write to ${shardName(id)}: ${(error as Error).message}`);
      });
    } finally {
      client.close();
    }
    const hosts = nodes.filter((node) => members.some((member) => member.node === node.id));
    await Promise.all(hosts.map((node) => this.#untilGone(node, id, key)));
  }

  async #untilGone(node: SimNode, shard: number, key: Buffer): Promise<void> {
    const { scheduler } = this.#options;
    const endMs = scheduler.nowMs + GONE_MS;
    for (;;) {
      const outcome = await this.#read(node, key);
      if (outcome.kind === 'missing') return;
      if (outcome.kind === 'failed') {
        if (await this.#hasLeft(node, shard)) return;
        throw new Error(`${node.id} rejected a stale read: ${outcome.error.detail}`);
      }
      if (scheduler.nowMs > endMs)
        throw new Error(`${node.id} still has ${key} after ${GONE_MS} ms, despite a TTL under 1 s`);
      await this.#sleep();
    }
  }

  /** True if the controller has moved the replica off this node, which it may do at any time. */
  async #hasLeft(node: SimNode, shard: number): Promise<boolean> {
    const { nodes, scheduler } = this.#options;
    const hosts = (): boolean => hostsOf(newestMap(nodes), shard).includes(node.id);
    for (const endMs = scheduler.nowMs + PUBLISHED_MS; hosts() && scheduler.nowMs < endMs;) await this.#sleep();
    return !hosts();
  }

  #sleep(): Promise<void> {
    return new Promise((resolve) => this.#options.scheduler.after(POLL_MS, resolve));
  }

  #read(node: SimNode, key: Buffer): Promise<KvOutcome> {
    const request = { kind: 'get', key, consistency: 'stale', maxStalenessMs: null } as const;
    return new Promise((resolve) => node.clock!.run(() => node.node!.kv.execute(request, CONTEXT, resolve)));
  }
}
