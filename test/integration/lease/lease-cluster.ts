/** Sends requests for leases and locks to a simulated cluster. */
import { expect, onTestFinished } from 'vitest';
import { leaseKey } from '../../../src/kv/api/format/lease-codec.ts';
import { ALL_SLOTS, slotOfKey } from '../../../src/shardctrl/index.ts';
import { serveRequest } from '../../support/sim-api.ts';
import { SimCluster, unwrap } from '../../support/sim-cluster.ts';

interface Options {
  readonly node?: string;
  readonly body?: unknown;
  readonly headers?: Record<string, string>;
  readonly isClientGone?: () => boolean;
}

export class LeaseCluster {
  readonly sim: SimCluster;

  constructor(sim: SimCluster) {
    this.sim = sim;
    onTestFinished(() => expect(sim.errors).toEqual([]));
  }

  /** Waits until the grace period that follows a start has passed. */
  static async start(shape: Partial<Parameters<typeof SimCluster.healthy>[0]> = {}): Promise<LeaseCluster> {
    const sim = await SimCluster.healthy({ nodes: 3, shards: 3, ...shape });
    await sim.scheduler.runFor(3_000);
    return new LeaseCluster(sim);
  }

  get nowMs(): number {
    return this.sim.scheduler.nowMs;
  }

  /** Does not advance the time. The result has the fields of a JSON body. */
  async send(line: string, { node, body, headers = {}, isClientGone = () => false }: Options = {}) {
    const [method, url] = line.split(' ') as [string, string];
    const bytes = Buffer.from(typeof body === 'string' ? body : (JSON.stringify(body) ?? ''));
    const target = node === undefined ? this.sim.nodes[0]! : this.sim.node(node);
    const response = await serveRequest(target, { method, url, headers, body: bytes, isClientGone });
    const isJson = /json/.test(response.headers['content-type'] ?? '');
    return { ...(isJson && JSON.parse(String(response.body))), status: response.status, headers: response.headers };
  }

  call(line: string, options?: Options) {
    return this.sim.settle(this.send(line, options));
  }

  async status(line: string, options?: Options): Promise<number> {
    return (await this.call(line, options)).status;
  }

  /** @param shard the one that is to store the lease */
  async grant(ttl = '1h', shard?: number): Promise<string> {
    for (;;) {
      const { id } = await this.call('POST /v1/leases', { body: { ttl } });
      if (shard === undefined || this.shardOf(id) === shard) return id;
      await this.call(`DELETE /v1/leases/${id}`);
    }
  }

  shardOf(lease: string): number {
    return this.sim.nodes[0]!.maps.ownerOf(slotOfKey(leaseKey(lease)));
  }

  async attach(lease: string, keys: readonly string[]): Promise<void> {
    const success = keys.map((key) => ({ op: 'put', key, value: 'v', lease }));
    expect(await this.call('POST /v1/txn', { body: { success } })).toMatchObject({ succeeded: true });
  }

  async keys(): Promise<string[]> {
    return (await this.call('GET /v1/kv?limit=1000')).items.map(({ key }: { key: string }) => key);
  }

  /** Includes the records of leases and locks. */
  storedKeys(): number {
    const { shards } = this.sim.nodes[0]!.maps.map!;
    if (shards.some(({ id }) => this.sim.leaderOf(id) === null)) return Number.NaN;
    return shards.reduce((sum, { id }) => sum + this.sim.shard(id).slotTotals(ALL_SLOTS).keys, 0);
  }

  /** Returns the time that passed. */
  untilStored(count: number, limitMs?: number): Promise<number> {
    return this.sim.until(() => this.storedKeys() === count, `${count} stored keys`, limitMs);
  }

  async startMove(key: Buffer, to: number): Promise<void> {
    const request = { slots: String(slotOfKey(key)), to: `s${to}`, dry_run: false };
    unwrap(await this.sim.settle(this.sim.nodes[0]!.admin.move(request, 8_000)));
  }
}
