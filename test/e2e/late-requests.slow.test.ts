/** Requests that wait in a socket until their client has gone on, and leases that end during an outage. */
import { once } from 'node:events';
import { connect } from 'node:net';
import { text } from 'node:stream/consumers';
import { setTimeout } from 'node:timers/promises';
import { afterAll, afterEach, beforeAll, beforeEach, describe, expect, it } from 'vitest';
import { bothWays } from '../../src/kv/chaos/network/links.ts';
import { ProxyLinks } from '../../src/kv/chaos/network/proxy-links.ts';
import { rawRequest } from '../../src/kv/chaos/support/raw-http.ts';
import { SeededRandom } from '../../src/seeded-random.ts';
import { ENDED_LEASES } from '../workloads/ended-leases.ts';
import { GUARDED_RELEASES, LATE_WRITES, type LateCase, stateOf } from '../workloads/late-requests.ts';
import { PlainClient, type PlainRequest, partsOf, withTimeout } from '../workloads/plain-client.ts';
import { keyOfShard } from './support/keys.ts';
import { LocalCluster, type LocalNode } from './support/local-cluster.ts';
import { freePorts } from './support/ports.ts';

let cluster: LocalCluster;
let keys = 0;
const newKey = (shard: string): Promise<string> => keyOfShard(cluster, shard, `k${keys++}-`);

async function send(node: LocalNode, request: PlainRequest, timeoutMs = 40_000) {
  const { target, ...parts } = partsOf(request);
  const { status, body } = await rawRequest(node.http, target, { ...parts, timeoutMs });
  return { status, text: String(body) };
}

const clientOf = (node: LocalNode) => new PlainClient((request) => send(node, request));

describe('a late request undoes no later one', () => {
  let links: ProxyLinks;
  let leader: LocalNode;
  /** Leads neither the shard nor the controller. */
  let follower: LocalNode;

  beforeAll(async () => {
    cluster = await LocalCluster.start({
      shards: 1,
      redis: true,
      async addresses(ids) {
        const ports = await freePorts(9);
        const hosts = ids.map((_, i) => ({ peerPort: ports[3 + i]!, proxyPort: ports[6 + i]! }));
        await links?.close();
        links = await ProxyLinks.open(hosts, new SeededRandom(1));
        for (const [i, id] of ids.entries()) links.attach(id, i);
        const at = (i: number): string => `127.0.0.1:${ports[i]}`;
        return ids.map((_, i) => ({ http: at(i), peer: at(3 + i), advertisedPeer: at(6 + i) }));
      },
    });
  });
  beforeEach(async () => {
    const { controller } = await cluster.whenHealthy();
    leader = await cluster.leaderOf('s1');
    follower = cluster.nodes.find((node) => node !== leader && node.id !== controller.leader)!;
  });
  afterAll(async () => {
    await cluster.close();
    await links.close();
  });

  const role: LateCase = async (client) => {
    const line = 'PUT /v1/admin/roles/app';
    const granting = (access: string) => ({ grants: [{ prefix: 'app/', access }] });
    const moveOn = () => client.json(line, granting('read'));
    return { line, body: granting('readwrite'), moveOn, read: 'GET /v1/admin/roles/app' };
  };

  const cutOff = () => links.set(bothWays([follower.id], ['n1', 'n2', 'n3']), { cut: true });
  const signal = (name: NodeJS.Signals) => () => follower.process!.kill(name);
  const giveUp = (request: PlainRequest) => expect(send(follower, request, 1_000)).rejects.toThrow('no response');

  interface Delay {
    begin(): unknown;
    /** Resolves when the client goes on. */
    send(request: PlainRequest): Promise<unknown>;
    end(requests: readonly PlainRequest[]): unknown;
  }

  async function expectNoEffect(cases: Record<string, LateCase>, delay: Delay): Promise<void> {
    const client = clientOf(leader);
    const requests = await Promise.all(Object.values(cases).map(async (each) => each(client, await newKey('s1'))));
    const states = () =>
      Promise.all(Object.keys(cases).map(async (name, i) => `${name}: ${await stateOf(client, requests[i]!)}`));
    // These requests follow the late ones through the same sockets and logs.
    const catchUp = async (): Promise<void> => {
      await clientOf(follower).json('GET /v1/admin/settings');
      for (const method of ['PUT', 'PUT', 'GET']) await clientOf(follower).status(`${method} /v1/kv/marker`);
    };
    await catchUp();
    await delay.begin();
    let expected: string[];
    try {
      await Promise.all(requests.map((request) => delay.send(request).then(request.moveOn)));
      expected = await states();
    } finally {
      await delay.end(requests);
    }
    await catchUp();
    expect(await states()).toEqual(expected);
  }

  it('after it has timed out on a node that is cut off', async () => {
    // A cut-off node cannot list the keys of a prefix, so it forwards no deletion.
    const { 'delete by prefix': _, ...cases } = { ...LATE_WRITES, ...GUARDED_RELEASES, role };
    await expectNoEffect(cases, {
      begin: cutOff,
      send: async (request) => expect((await send(follower, withTimeout(request, 500))).text).toContain('"status":504'),
      end: () => links.heal(),
    });
  });

  it('after its client has left a node that is cut off, long before the timeout', () =>
    expectNoEffect(
      { release: LATE_WRITES.release, ...GUARDED_RELEASES },
      { begin: cutOff, send: giveUp, end: () => links.heal() },
    ));

  it('after its client has left a paused node', () =>
    expectNoEffect({ ...LATE_WRITES, role }, { begin: signal('SIGSTOP'), send: giveUp, end: signal('SIGCONT') }));

  it('after its timeout has passed on a paused node, with the connection still open', async () => {
    const responses: Promise<unknown>[] = [];
    const { release, acquire } = LATE_WRITES;
    await expectNoEffect(
      { release, acquire },
      {
        begin: signal('SIGSTOP'),
        send(request) {
          responses.push(send(follower, withTimeout(request, 500)));
          return setTimeout(1_000);
        },
        end: () => Promise.all([signal('SIGCONT')(), ...responses]),
      },
    );
  });

  it('if it has waited behind hundreds of connections to a paused node, or is a Redis command', async () => {
    const open = async (url: string, input: string) => {
      const socket = connect(Number(new URL(url).port), '127.0.0.1');
      await once(socket, 'connect');
      socket.write(input);
      return socket;
    };
    const http = (line: string) =>
      open(follower.http, `${line} HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n`);
    const client = clientOf(leader);
    const release = await LATE_WRITES.release(client, await newKey('s1'));
    signal('SIGSTOP')();
    const reads = await Promise.all(Array.from({ length: 300 }, () => http('GET /v1/limits')));
    const sockets = [
      await http(`${release.line}&timeout=500ms`),
      (await open(follower.redis!, 'SET late 2\r\n')).end(),
      await open(follower.redis!, 'SET patient 2\r\nQUIT\r\n'),
    ];
    await Promise.all([release.moveOn(), client.json('PUT /v1/kv/redis/0/late', 3), setTimeout(1_000)]).finally(
      signal('SIGCONT'),
    );
    const [released, late, patient] = await Promise.all([...sockets, ...reads].map((socket) => text(socket)));
    expect.soft(released).toMatch(/^HTTP\/1.1 503/);
    expect.soft(late).toMatch(/^-ERR not applied/);
    expect(patient).toBe('+OK\r\n+OK\r\n');
    expect([await client.status(release.read), await client.json('GET /v1/kv/redis/0/late')]).toEqual([200, 3]);
  });

  it('if it names its acquisition, however late it reaches a node', () =>
    expectNoEffect(GUARDED_RELEASES, {
      begin() {},
      async send() {},
      async end(requests) {
        const responses = await Promise.all(requests.map((request) => send(follower, request)));
        expect(responses.map(({ status }) => status)).toEqual([404, 200]);
      },
    }));
});

describe('while a shard is unavailable', () => {
  let up: LocalNode;
  let down: LocalNode;
  const resume = async () => down.process!.kill('SIGCONT');

  beforeAll(async () => {
    cluster = await LocalCluster.start({ shards: 2, replicas: 2 });
    const [first, second] = (await cluster.clusterView()).shards.map(({ members }) => members.map(({ node }) => node));
    up = cluster.node(first![0]!);
    down = cluster.node(second!.find((node) => !first!.includes(node))!);
  });
  beforeEach(() => cluster.whenHealthy());
  afterEach(resume);
  afterAll(() => cluster.close());

  it.each(Object.keys(ENDED_LEASES))('%s has no lock', async (name) => {
    const [client, upKey, downKey] = [clientOf(up), await newKey('s1'), await newKey('s2')];
    const begin = async (): Promise<void> => {
      // The list waits for unfinished transactions, whose keys would stay locked during the outage.
      await client.json('GET /v1/admin/leases');
      down.process!.kill('SIGSTOP');
    };
    await ENDED_LEASES[name]!({ client, upKey, downKey, begin, end: resume });
  });

  it('a write that times out in the socket of its paused leader is not applied', async () => {
    const [client, key] = [clientOf(up), await newKey('s2')];
    await cluster.connect().admin.transferLeader('s2', down.id);
    await client.json(`PUT /v1/kv/${key}`, 1);
    down.process!.kill('SIGSTOP');
    expect(await client.status(`DELETE /v1/kv/${key}?timeout=300ms`)).toBe(504);
    await resume();
    expect(await client.json(`PUT /v1/kv/${key}`, 2)).toMatchObject({ version: 2 });
  });
});
