/** The applications that run during the upgrade. Only their watches reconnect; no other request is retried or may fail. */
import assert from 'node:assert/strict';
import { setTimeout as sleep } from 'node:timers/promises';
import { inspect } from 'node:util';
import { expect, onTestFinished } from 'vitest';
import { jsonOf, type RawRequest, rawRequest, setAccess } from '../../../src/kv/chaos/support/raw-http.ts';
import { OK, RespClient } from '../../../src/kv/chaos/support/resp-client.ts';
import { plainRequests } from '../../workloads/plain-requests.ts';
import type { Balancer } from '../support/balancer.ts';
import { CONSISTENT, checkByReads } from '../support/consistency.ts';
import { keyOfShard, keysNamed } from '../support/keys.ts';
import { Load, newHistory } from '../support/load.ts';
import { type LocalCluster, type LocalNode, until } from '../support/local-cluster.ts';

export const WAIT_MS = 60_000;
const PAUSE_MS = 1_000;
const REGISTERS = keysNamed('register/', 12);

/** Sends one request, and returns its JSON body. Throws unless it succeeds. */
export async function http(base: string, request: string, options: RawRequest = {}) {
  const [method, path] = request.split(' ') as [string, string];
  const response = await rawRequest(base, path, { method, ...options });
  assert(response.status < 300, `${request}: ${response.status} ${response.body}`);
  return jsonOf(response);
}

/** Sends commands, whose arguments are separated by spaces, on a new connection. */
export async function redis(cluster: LocalCluster, url: string, ...commands: string[]) {
  const connection = await RespClient.connect(url, cluster.access);
  return connection.pipeline(commands.map((line) => line.split(' '))).finally(() => connection.close());
}

interface Client {
  /** Resolves once further requests have succeeded. */
  progress(): Promise<unknown>;
  stop(): Promise<void>;
}

export class Traffic {
  readonly #cluster: LocalCluster;
  readonly #balancer: Balancer;
  readonly #clients = new Map<LocalNode | Balancer, Client[]>();
  readonly #failures: string[] = [];
  readonly #history = newHistory();
  /** The acknowledged keys that are written only once, with their names as values. */
  readonly #written = { http: [] as string[], redis: [] as string[] };
  /** For each node, the keys that its watch has reported. */
  readonly #watched: string[][] = [];
  /** For each lock, its latest fencing token and how often it has been held. */
  readonly #locks = new Map<string, { token: bigint; count: number }>();
  /** For the key prefix of each client of `attach`, how often it has incremented its counters. */
  readonly #rounds = new Map<string, number>();
  /** The keys of the acknowledged transactions that have also incremented `sold`. */
  readonly #orders: string[] = [];
  #sequence = 0;

  constructor(cluster: LocalCluster, balancer: Balancer) {
    this.#cluster = cluster;
    this.#balancer = balancer;
    setAccess(balancer.http, cluster.access);
    onTestFinished(({ task }) => {
      // The test can fail in a step that does not check the requests, and a failed request may be the cause.
      if (task.result?.state === 'fail') console.error(['failed requests:', ...this.#failures].join('\n'));
      void this.pause();
    });
  }

  async start(): Promise<void> {
    for (const { id } of (await this.#cluster.map()).shards)
      this.#locks.set(await keyOfShard(this.#cluster, id, 'lock'), { token: 0n, count: 0 });
    await Promise.all(this.#cluster.nodes.map((node) => this.#watch(node)));
    await this.resume();
  }

  async resume(): Promise<void> {
    // These clients connect for each request, because the balancer does not move a connection off a node.
    const put = async () => {
      const key = `once/${this.#sequence++}`;
      await http(this.#balancer.http, `PUT /v1/kv/${key}`, { body: key, headers: { Connection: 'close' } });
      this.#written.http.push(key);
    };
    const set = async () => {
      const keys = keysNamed(`once:${this.#sequence++}:`, 10);
      const replies = await redis(this.#cluster, this.#balancer.redis, ...keys.map((key) => `SET ${key} ${key}`));
      assert.deepEqual(replies, Array(keys.length).fill(OK));
      this.#written.redis.push(...keys);
    };
    this.#clients.set(this.#balancer, [this.#repeat('balanced PUT', put, 200), this.#repeat('balanced SET', set, 400)]);
    await Promise.all(this.#cluster.nodes.map((node) => this.attach(node)));
  }

  /** Stops everything except the watches. */
  async pause(): Promise<void> {
    await Promise.all([...this.#clients.keys()].map((target) => this.detach(target)));
  }

  /** Starts clients that use only this node, so that every kind of request is certain to go through its version. */
  async attach(node: LocalNode): Promise<void> {
    const name = `${node.id}-${this.#sequence++}-`;
    const connection = await RespClient.connect(node.redis!, this.#cluster.access);
    const requests = await plainRequests(
      {
        http: (method, path, body) => rawRequest(node.http, path, { method, body }),
        redis: (...command) => connection.call(...command),
      },
      name,
    );
    const lease = (await http(node.http, 'POST /v1/leases', { body: '{"ttl":"1h"}' }))['id'];
    const everyKind = this.#repeat(`requests on ${node.id}`, async (n) => {
      for (const send of Object.values(requests)) await send(n);
      const increments = keysNamed(name, 3).map((key) => ['INCR', key]);
      assert.deepEqual((await connection.pipeline([['MULTI'], ...increments, ['EXEC']])).at(-1), [n, n, n]);
      this.#rounds.set(name, n);
    });
    const locks = this.#repeat(`locks on ${node.id}`, () => this.#countUnderLocks(node, String(lease)));
    const orders = this.#repeat(`orders on ${node.id}`, () => this.#placeOrders(node));
    const history = this.#history;
    const load = Load.start({
      endpoints: [node.http],
      safe: 0,
      plain: 1,
      keys: REGISTERS,
      pauseMs: 100,
      name,
      history,
      onFailure: (failure) => this.#recordFailure(`registers on ${node.id}`, failure),
    });
    const stop = async () => {
      await Promise.all([load.stop(), everyKind.stop()]);
      connection.close();
    };
    this.#clients.set(node, [everyKind, locks, orders, { progress: () => load.progress(5), stop }]);
  }

  async detach(target: LocalNode | Balancer): Promise<void> {
    await Promise.all(this.#clients.get(target)!.map((client) => client.stop()));
    this.#clients.delete(target);
  }

  /** Waits until every running client has completed further requests. */
  async progress(): Promise<void> {
    await Promise.all([...this.#clients.values()].flat().map((client) => client.progress()));
    expect(this.#failures).toEqual([]);
  }

  /**
   * Checks that a write to each shard reaches the reads and the watch of every node. Pause first: later writes would carry
   * the commit index to a follower that cannot learn it otherwise.
   */
  async expectLastWritesVisible(): Promise<void> {
    const { nodes } = this.#cluster;
    for (const { id } of (await this.#cluster.map()).shards) {
      const key = await keyOfShard(this.#cluster, id, `once/${this.#sequence++}-`);
      await http(nodes[0]!.http, `PUT /v1/kv/${key}`, { body: key });
      this.#written.http.push(key);
      const readAll = (query: string) =>
        Promise.all(nodes.map(async (node) => String((await rawRequest(node.http, `/v1/kv/${key}${query}`)).body)));
      const expected = nodes.map(() => key);
      expect(await readAll('')).toEqual(expected);
      await expect.poll(() => readAll('?consistency=stale'), { timeout: WAIT_MS }).toEqual(expected);
    }
    for (const keys of this.#watched)
      await expect.poll(() => keys.toSorted(), { timeout: WAIT_MS }).toEqual(this.#written.http.toSorted());
  }

  /** Stops the clients, reads their writes back, and checks the history for linearizability. */
  async expectNothingLost(): Promise<void> {
    await this.pause();
    expect(this.#failures).toEqual([]);
    await this.expectLastWritesVisible();
    const cluster = this.#cluster;
    const { http: puts, redis: sets } = this.#written;
    const client = cluster.connect();
    const read = async (key: string) => String((await client.get(key))?.value);
    expect(await Promise.all(puts.map(read))).toEqual(puts);
    expect(await redis(cluster, this.#balancer.redis, `MGET ${sets.join(' ')}`)).toEqual([sets]);
    expect(await Promise.all(this.#orders.map(read))).toEqual(this.#orders);
    expect(await read('sold')).toBe(String(this.#orders.length));
    for (const [name, { count }] of this.#locks) expect(await read(`${name}-count`)).toBe(String(count));
    for (const [name, rounds] of this.#rounds) {
      const counts = (await client.listPage({ prefix: name })).items.filter(
        ({ key }) => !/read|leased|ttl/.test(`${key}`),
      );
      expect(
        counts.map(({ value }) => Number(value)),
        name,
      ).toEqual(Array(9).fill(rounds));
      const commands = [`HGET ${name} count`, ...keysNamed(`GET ${name}`, 3)];
      expect(await redis(cluster, this.#balancer.redis, ...commands)).toEqual(commands.map(() => String(rounds)));
    }
    expect(await checkByReads(cluster.endpoints, REGISTERS, this.#history)).toEqual(CONSISTENT);
  }

  /** The watch lasts for the whole test, so each version resumes from cursors that the other has issued. */
  async #watch(node: LocalNode): Promise<void> {
    const client = this.#cluster.connect({ endpoints: [node.http], direct: false, timeoutMs: 300_000 });
    const events = client.watch({ prefix: 'once/' });
    await events.next();
    const keys: string[] = [];
    this.#watched.push(keys);
    const collect = async () => {
      for await (const event of events) if (event.type === 'put') keys.push(String(event.key));
    };
    collect().catch((error) => this.#recordFailure(`watch on ${node.id}`, error));
  }

  /** Sends concurrent transactions across shards, which all nodes' clients make contend for one key. */
  async #placeOrders(node: LocalNode): Promise<void> {
    const place = async (key: string) => {
      const success = [
        { op: 'put', key, value: key },
        { op: 'incr', key: 'sold' },
      ];
      await http(node.http, 'POST /v1/txn', { body: JSON.stringify({ success }) });
      this.#orders.push(key);
    };
    await Promise.all(keysNamed(`orders/${this.#sequence++}-`, 3).map(place));
  }

  /** Increments a counter with a separate read and write, which loses updates if a lock has two holders. */
  async #countUnderLocks(node: LocalNode, lease: string): Promise<void> {
    for (const [name, lock] of this.#locks) {
      const token = BigInt(String((await http(node.http, `POST /v1/locks/${name}?lease=${lease}&wait=60s`))['token']));
      assert(token > lock.token, `${name} has token ${token} after ${lock.token}`);
      lock.token = token;
      const count = lock.count === 0 ? 0 : Number(await http(node.http, `GET /v1/kv/${name}-count`));
      await http(node.http, `PUT /v1/kv/${name}-count`, { body: String(count + 1) });
      lock.count++;
      await http(node.http, `DELETE /v1/locks/${name}?lease=${lease}`);
    }
  }

  /** Includes the time, by which the failure can be found in the nodes' logs. */
  #recordFailure(client: string, error: unknown): void {
    this.#failures.push(`${new Date().toISOString()} ${client}: ${inspect(error)}`);
  }

  /** Calls `round` with 1, 2, 3 and so on, until it fails or is stopped. */
  #repeat(name: string, round: (n: number) => Promise<void>, pauseMs = PAUSE_MS): Client {
    let isRunning = true;
    let [started, completed] = [0, 0];
    const loop = async () => {
      for (; isRunning; await sleep(pauseMs)) {
        await round(++started);
        completed++;
      }
    };
    const ended = loop().catch((error) => this.#recordFailure(name, error));
    return {
      progress: () => {
        // A round in flight does not count, because it began before the event that the caller tests.
        const target = started + 1;
        return until(name, WAIT_MS, async () => completed >= target || this.#failures.length > 0);
      },
      stop() {
        isRunning = false;
        return ended;
      },
    };
  }
}
