/** Tests TCP behaviour beyond the transport contract: invalid input, stalls, DNS and prioritization. */
import { spawn } from 'node:child_process';
import dns, { type LookupAddress } from 'node:dns';
import { once } from 'node:events';
import { syncBuiltinESMExports } from 'node:module';
import { fileURLToPath } from 'node:url';
import * as fc from 'fast-check';
import { afterEach, beforeEach, describe, expect, it, vi } from 'vitest';
import { Channel, type Transport } from '../../../src/raft/index.ts';
import {
  decodeHelloResponse,
  encodeHello,
  encodeHelloResponse,
  HandshakeReader,
} from '../../../src/raft/transport/handshake.ts';
import { openTcpTransport, type TcpTransport, type TransportLimits } from '../../../src/raft/transport/index.ts';
import { needsLoopbackAliases } from '../../support/platform.ts';
import { fragment, RawClient, RawServer } from './raw-peer.ts';
import { systemClock, systemRandom } from './system-clock.ts';
import { TcpWorld, until } from './tcp-world.ts';

const MIB = 1024 * 1024;
type LookedUp = (error: Error | null, addresses: LookupAddress[]) => void;

/** Makes every DNS lookup return `addresses` after `afterMs`. */
function mockDns(addresses: readonly string[], afterMs = 0): { count: () => number; restore: () => void } {
  const spy = vi.spyOn(dns, 'lookup').mockImplementation(((_host: string, _options: unknown, done: LookedUp) => {
    const found = addresses.map((address) => ({ address, family: 4 }));
    setTimeout(() => done(null, found), afterMs);
  }) as never);
  syncBuiltinESMExports();
  return {
    count: () => spy.mock.calls.length,
    restore: () => {
      spy.mockRestore();
      syncBuiltinESMExports();
    },
  };
}

describe('TCP transport', () => {
  let world: TcpWorld;
  const raws: RawServer[] = [];
  const clients: RawClient[] = [];

  beforeEach(() => {
    world = new TcpWorld();
  });
  afterEach(async () => {
    for (const client of clients.splice(0)) client.socket.destroy();
    await Promise.all(raws.splice(0).map((raw) => raw.close()));
    await world.close();
  });

  const open = (self: string, limits: Partial<TransportLimits> = {}): Promise<TcpTransport> =>
    world.open({ self, incarnation: `${self}-first`, clusterId: () => 'c1' }, limits);
  const openAt = async (self: string, host: string, port: number, clusterId: string | null): Promise<TcpTransport> => {
    const transport = await openTcpTransport({
      self,
      incarnation: `${self}-first`,
      clusterId: () => clusterId,
      listen: { host, port },
      clock: systemClock,
      random: systemRandom,
    });
    world.opened.push(transport);
    return transport;
  };
  const client = (to: TcpTransport): RawClient => {
    const raw = new RawClient(to.address.port);
    clients.push(raw);
    return raw;
  };
  const server = async (node: string, handshake: Buffer | null = null): Promise<RawServer> => {
    const raw = await RawServer.open(node, handshake);
    raws.push(raw);
    return raw;
  };
  const eventsOf = (transport: Transport): string[] => {
    const events: string[] = [];
    transport.onPeer((peer, event) =>
      events.push(`${peer} ${event.kind}${event.kind === 'rejected' ? ` ${event.reason}` : ''}`),
    );
    return events;
  };
  const toRaw = (transport: Transport, raw: RawServer): void =>
    transport.setPeers(new Map([['raw', { address: raw.address, incarnation: null }]]));
  const reasons = (): string[] => world.events.map((event) => `${event.name}: ${event.reason}`);

  it('closes connections that send garbage without affecting others', async () => {
    const a = await open('n1');
    const b = await open('n2');
    const events = eventsOf(a);
    let frames = 0;
    b.onFrame(Channel.Raft, () => frames++);
    a.setPeers(new Map([['n2', { address: world.address('n2'), incarnation: null }]]));
    await until(() => events.length === 1);
    const garbage = [
      Buffer.from('GET / HTTP/1.1\r\nHost: x\r\n\r\n'),
      Buffer.from([0x16, 0x03, 0x01, 0x02, 0x00, 0x01, 0x00]),
      Buffer.concat([Buffer.from('QRTM'), Buffer.alloc(60, 0xff)]),
      ...(await fc.sample(fc.uint8Array({ minLength: 4, maxLength: 3000 }), { seed: 7, numRuns: 20 })).map((raw) =>
        Buffer.from(raw),
      ),
    ];
    for (const bytes of garbage) {
      const stranger = client(b);
      stranger.socket.write(bytes);
      a.send('n2', Channel.Raft, Buffer.from('on'));
      await stranger.ended();
      expect(stranger.received.length).toBe(0);
    }
    await until(() => frames === garbage.length);
    expect(events).toEqual(['n2 up']);
    expect(reasons().filter((reason) => reason.startsWith('inbound_broken'))).toHaveLength(garbage.length);
    expect(reasons()[0]).toBe('inbound_broken: not the Quorate peer protocol');
  });

  it('closes a connection on a checksum mismatch', async () => {
    const b = await open('n2');
    const seen: string[] = [];
    b.onFrame(Channel.Raft, (_from, frame) => seen.push(frame.toString()));
    const peer = client(b);
    await peer.sendHello('n1', 'n2');
    const bad = fragment(Channel.Raft, Buffer.from('bad'));
    bad[13]! ^= 1;
    peer.socket.write(
      Buffer.concat([fragment(Channel.Raft, Buffer.from('good')), bad, fragment(0, Buffer.from('late'))]),
    );
    await peer.ended();
    expect(seen).toEqual(['good']);
    expect(reasons()).toEqual(['inbound_broken: checksum mismatch']);
  });

  it('rejects an oversized inbound frame', async () => {
    const b = await open('n2', { frameBytes: 1000 });
    const peer = client(b);
    await peer.sendHello('n1', 'n2');
    peer.socket.write(fragment(Channel.Rpc, Buffer.alloc(1001)));
    await peer.ended();
    expect(reasons()).toEqual(['inbound_broken: frame larger than 1000 bytes']);
  });

  it('does not send a frame above the limit of the peer', async () => {
    const a = await open('n1');
    await open('n2', { frameBytes: 1000 });
    const events = eventsOf(a);
    a.setPeers(new Map([['n2', { address: world.address('n2'), incarnation: null }]]));
    await until(() => events.length === 1);
    expect(a.send('n2', Channel.Rpc, Buffer.alloc(1001))).toBe(false);
    expect(a.send('n2', Channel.Rpc, Buffer.alloc(1000))).toBe(true);
    expect(reasons()).toEqual(['frame_too_large: frame of 1001 bytes exceeds the limit of 1000']);
  });

  it('rejects a dialler with another protocol version', async () => {
    const b = await open('n2');
    const peer = client(b);
    const hello = encodeHello({ clusterId: 'c1', node: 'n1', incarnation: 'raw', target: 'n2' });
    hello.writeUInt16LE(1, 4);
    peer.socket.write(hello);
    await peer.ended();
    expect(new HandshakeReader().push(peer.received)!.version).toBe(2);
    expect(reasons()).toEqual(['inbound_refused: unknown_version: n2 speaks protocol version 2, not 1']);
  });

  it('rejects a listener with another protocol version', async () => {
    const handshake = encodeHelloResponse({
      clusterId: 'c1',
      node: 'raw',
      incarnation: 'i',
      rejection: null,
      maxFrameBytes: 1,
    });
    handshake.writeUInt16LE(9, 4);
    const raw = await server('raw', handshake);
    const a = await open('n1');
    const events = eventsOf(a);
    toRaw(a, raw);
    await until(() => events.length === 1);
    expect(events).toEqual(['raw rejected unknown_version: raw speaks protocol version 9, we speak 2']);
  });

  it('rejects a listener with the wrong node id', async () => {
    const raw = await server('other');
    const a = await open('n1');
    const events = eventsOf(a);
    toRaw(a, raw);
    await until(() => events.length === 1);
    expect(events).toEqual(['raw rejected wrong_node: expected raw, reached other']);
  });

  it('closes a connection on handshake timeout', async () => {
    const b = await open('n2', { handshakeMs: 50 });
    const silent = client(b);
    await silent.ended();
    expect(reasons()).toEqual(['inbound_broken: handshake timed out']);
  });

  it('reconnects when sent data is not acknowledged', { tags: 'slow' }, async () => {
    const raw = await server('raw');
    const a = await open('n1', { stallMs: 1000 });
    const events = eventsOf(a);
    toRaw(a, raw);
    await until(() => events.length === 1);
    a.send('raw', Channel.Raft, Buffer.from('anybody there?'));
    await until(() => events.length === 3);
    expect(events).toEqual(['raw up', 'raw lost', 'raw up']);
    expect(reasons()).toEqual(['outbound_broken: nothing acknowledged for 1000 ms']);
  });

  it('keeps an idle connection open', { tags: 'slow' }, async () => {
    const raw = await server('raw');
    const a = await open('n1', { stallMs: 1000 });
    const idle = await open('n2', { stallMs: 1000 });
    const events = eventsOf(a);
    const idleEvents = eventsOf(idle);
    toRaw(a, raw);
    await until(() => events.length === 1);
    toRaw(idle, raw);
    await until(() => idleEvents.length === 1);
    a.send('raw', Channel.Raft, Buffer.from('x'));
    await until(() => events.includes('raw lost'));
    expect(idleEvents).toEqual(['raw up']);
  });

  it('disconnects a peer that acknowledges more than was sent', async () => {
    const raw = await server('raw');
    const a = await open('n1');
    const events = eventsOf(a);
    toRaw(a, raw);
    await until(() => events.length === 1);
    raw.acknowledge(5);
    await until(() => events.includes('raw lost'));
    expect(reasons()).toEqual(['outbound_broken: 5 bytes acknowledged of 0']);
  });

  it('sends Raft and Rpc frames ahead of a queued snapshot', async () => {
    const raw = await server('raw');
    const a = await open('n1', { snapshotWindowBytes: 256 * 1024 });
    const events = eventsOf(a);
    toRaw(a, raw);
    await until(() => events.length === 1);
    for (let i = 0; i < 8; i++) expect(a.send('raw', Channel.Snapshot, Buffer.alloc(MIB))).toBe(true);
    // Without acknowledgements, the snapshot stops within one fragment of its window.
    await until(() => raw.receivedBytes >= 256 * 1024);
    expect(a.send('raw', Channel.Raft, Buffer.from('raft'))).toBe(true);
    expect(a.send('raw', Channel.Rpc, Buffer.from('rpc'))).toBe(true);
    await until(() => raw.frames.length === 2);
    expect(raw.frames.map((frame) => frame.channel)).toEqual([Channel.Raft, Channel.Rpc]);
    expect(raw.receivedBytes).toBeLessThanOrEqual((256 + 64) * 1024 + 100);
    // Each acknowledgement releases more.
    while (raw.frames.length < 10) {
      const before = raw.receivedBytes;
      raw.acknowledge(before);
      await until(() => raw.receivedBytes > before || raw.frames.length === 10);
    }
    expect(raw.frames.slice(2).every((frame) => frame.channel === Channel.Snapshot && frame.bytes === MIB)).toBe(true);
  });

  it('sends all frames of one turn in one write', async () => {
    const a = await open('n1');
    const b = await open('n2');
    let frames = 0;
    for (const channel of [Channel.Raft, Channel.Rpc]) b.onFrame(channel, () => frames++);
    a.setPeers(new Map([['n2', { address: world.address('n2'), incarnation: null }]]));
    await until(() => a.stats().connected === 1);
    for (let i = 0; i < 100; i++) a.send('n2', i % 2 === 0 ? Channel.Raft : Channel.Rpc, Buffer.from(`${i}`));
    await until(() => frames === 100);
    expect(a.stats()).toMatchObject({ writes: 1 });
    expect(b.stats()).toMatchObject({ inbound: 1 });
  });

  it.each([
    { when: 'during a later dial', limits: { handshakeMs: 600, backoffMaxMs: 200 }, lookupMs: 1_000 },
    { when: 'between two dials', limits: { handshakeMs: 600, backoffMinMs: 1_000 }, lookupMs: 700 },
  ])('connects when a slow DNS lookup finishes $when', { tags: 'slow' }, async ({ limits, lookupMs }) => {
    const a = await open('n1', limits);
    const b = await open('n2');
    const events = eventsOf(a);
    // As if the first server in resolv.conf were down.
    const lookup = mockDns(['127.0.0.1'], lookupMs);
    try {
      const address = `n2.test:${b.address.port}`;
      a.setPeers(new Map([['n2', { address, incarnation: null }]]));
      await until(() => events.length > 0, 'the peer to be reached');
      expect(events).toEqual(['n2 up']);
      expect(lookup.count()).toBeLessThan(4);
    } finally {
      lookup.restore();
    }
  });

  it('truncates a rejection that quotes an overlong name', async () => {
    const a = await open('n1');
    const stranger = client(a);
    stranger.socket.write(encodeHello({ clusterId: 'c2', node: 'n'.repeat(4070), incarnation: 'raw', target: null }));
    await stranger.ended();
    const { rejection } = decodeHelloResponse(new HandshakeReader().push(stranger.received)!.body);
    expect(rejection?.name).toBe('wrong_cluster');
  });

  it('reports `lost` and `gone` after kill -9 of the peer', { tags: 'slow' }, async () => {
    const script = fileURLToPath(new URL('./listening-process.ts', import.meta.url));
    const child = spawn(process.execPath, [script], { stdio: ['ignore', 'pipe', 'inherit'] });
    try {
      const [port] = (await once(child.stdout, 'data')) as [Buffer];
      const a = await open('n1');
      const events = eventsOf(a);
      a.setPeers(new Map([['n2', { address: `127.0.0.1:${Number(port.toString())}`, incarnation: 'child' }]]));
      await until(() => events.length === 1);
      child.kill('SIGKILL');
      await until(() => events.length === 3);
      expect(events).toEqual(['n2 up', 'n2 lost', 'n2 gone']);
    } finally {
      child.kill('SIGKILL');
    }
  });

  it('responds to a discovery probe and accepts no frames from it', async () => {
    const b = await open('n2', { frameBytes: 1000 });
    const frames: string[] = [];
    b.onFrame(Channel.Raft, (from) => frames.push(from));
    const stranger = client(b);
    await stranger.sendHello('n9', null);
    stranger.socket.write(fragment(Channel.Raft, Buffer.from('x')));
    await stranger.ended();
    expect(decodeHelloResponse(new HandshakeReader().push(stranger.received)!.body)).toEqual({
      clusterId: 'c1',
      node: 'n2',
      incarnation: 'n2-first',
      rejection: null,
      maxFrameBytes: 1000,
    });
    expect(frames).toEqual([]);
    expect(b.stats()).toMatchObject({ inbound: 0 });
    expect(reasons()).toEqual([]);
  });

  it('rejects a discovery probe from another cluster', async () => {
    const b = await open('n2');
    const stranger = client(b);
    await stranger.sendHello('n9', null, 'c2');
    await stranger.ended();
    expect(decodeHelloResponse(new HandshakeReader().push(stranger.received)!.body).rejection?.name).toBe(
      'wrong_cluster',
    );
    expect(reasons()).toEqual(['inbound_refused: wrong_cluster: n9 belongs to cluster c2, n2 to c1']);
  });

  it('keeps a peer connected during a probe with the same id', async () => {
    const b = await open('n2');
    const frames: string[] = [];
    b.onFrame(Channel.Raft, (_from, frame) => frames.push(frame.toString()));
    const peer = client(b);
    await peer.sendHello('n1', 'n2');
    const other = client(b);
    await other.sendHello('n1', null);
    await other.ended();
    peer.socket.write(fragment(Channel.Raft, Buffer.from('still here')));
    await until(() => frames.length === 1);
    expect(b.stats().inbound).toBe(1);
    expect(reasons()).toEqual([]);
  });

  it('times out discovery of a silent listener', async () => {
    const raw = await server('raw', Buffer.alloc(0));
    const a = await open('n1', { handshakeMs: 50 });
    expect(await a.discover(raw.address)).toBeNull();
    await until(() => raw.sockets[0]!.destroyed);
  });

  it('reports a malformed or incompatible discovery response', async () => {
    const response = encodeHelloResponse({
      clusterId: 'c1',
      node: 'raw',
      incarnation: 'i',
      rejection: null,
      maxFrameBytes: 1,
    });
    const bad = Buffer.from(response);
    bad[bad.length - 1]! ^= 1;
    const newer = Buffer.from(response);
    newer.writeUInt16LE(9, 4);
    const a = await open('n1');
    const [broken, later] = [await server('raw', bad), await server('raw', newer)];
    expect(await a.discover(broken.address)).toBeNull();
    expect(await a.discover(later.address)).toBeNull();
    expect(reasons()).toEqual([
      'outbound_broken: handshake checksum mismatch',
      `outbound_refused: unknown_version: ${later.address} speaks protocol version 9, we speak 2`,
    ]);
    expect(a.stats()).toMatchObject({ dials: 2 });
  });

  it('rejects a discovery response from another cluster', async () => {
    const raw = await server('raw');
    const a = await world.open({ self: 'n1', incarnation: 'n1-first', clusterId: () => 'c2' });
    expect(await a.discover(raw.address)).toBeNull();
    expect(reasons()).toEqual(['outbound_refused: wrong_cluster: raw belongs to cluster c1, n1 to c2']);
  });

  it('finds a cluster member behind a name shared by several nodes', async (context) => {
    await needsLoopbackAliases(context);
    // Resolvers return the local address first for a service name.
    const joining = await openAt('n3', '127.0.0.2', 0, null);
    const { port } = joining.address;
    await openAt('n4', '127.0.0.3', port, null);
    const member = await openAt('n1', '127.0.0.4', port, 'c1');
    const lookup = mockDns(['127.0.0.2', '127.0.0.3', '127.0.0.4']);
    const address = `all.test:${port}`;
    try {
      expect((await joining.discover(address))?.node).toBe('n1');
      const events = eventsOf(joining);
      joining.setPeers(new Map([['n1', { address, incarnation: null }]]));
      await until(() => events.includes('n1 up'), 'a connection to the discovered node');
      await member.close();
      expect((await joining.discover(address))?.node).toBe('n4');
    } finally {
      lookup.restore();
    }
  });

  it.for(['nothing', 'another node'])(
    'keeps to the name of a peer whose source address has %s',
    async (other, context) => {
      await needsLoopbackAliases(context);
      const n1 = await open('n1');
      const { port } = (await openAt('n2', '127.0.0.2', 0, 'c1')).address;
      if (other === 'another node') await openAt('n2', '127.0.0.1', port, 'c2');
      const lookup = mockDns(['127.0.0.2'], 50);
      try {
        const events = eventsOf(n1);
        await client(n1).sendHello('n2', 'n1');
        n1.setPeers(new Map([['n2', { address: `n2.test:${port}`, incarnation: null }]]));
        await until(() => events.length > 0);
        expect([events, reasons(), n1.ipOf!('n2')]).toEqual([['n2 up'], [], '127.0.0.2']);
      } finally {
        lookup.restore();
      }
    },
  );

  it('leaves a silent connection for a peer that has restarted at another IP address', {
    tags: 'slow',
  }, async (context) => {
    await needsLoopbackAliases(context);
    const n1 = await open('n1', { stallMs: 60_000 });
    const vanished = await server('raw');
    const port = Number(vanished.address.split(':')[1]);
    await openAt('raw', '127.0.0.2', port, 'c1');
    const lookup = mockDns(['127.0.0.1']);
    try {
      n1.setPeers(new Map([['raw', { address: `raw.test:${port}`, incarnation: null }]]));
      await until(() => n1.send('raw', Channel.Rpc, Buffer.of(1)));
      await client(n1).sendHello('raw', 'n1');
      await until(() => {
        n1.suggestIp!('raw', '127.0.0.2');
        return n1.ipOf!('raw') === '127.0.0.2';
      });
    } finally {
      lookup.restore();
    }
  });

  it('keeps a connection that is in use, and silences a second process with the same identity', async () => {
    const [n1, , original] = [await open('n1'), await open('n2'), await open('n3')];
    const peers = (...ids: string[]) =>
      new Map(ids.map((id) => [id, { address: world.address(id), incarnation: null }]));
    const send = (from: Transport, to: string) => from.send(to, Channel.Rpc, Buffer.of(1));
    let received = 0;
    n1.onFrame(Channel.Rpc, () => received++);
    const events = eventsOf(original);
    original.setPeers(peers('n1'));
    await until(() => send(original, 'n1') && received > 0);
    const copy = await openAt('n3', '127.0.0.1', 0, 'c1');
    copy.setPeers(peers('n1', 'n2'));
    const rejections = () => reasons().filter((reason) => reason.includes('duplicate: n3 is still connected'));
    await until(() => send(original, 'n1') && rejections().length > 1 && copy.stats().connected === 1);
    expect([send(copy, 'n2'), events]).toEqual([false, ['n1 up']]);
    await original.close();
    await until(() => send(copy, 'n1') && send(copy, 'n2'));
  });

  it('closes discovery connections on close', async () => {
    const raw = await server('raw', Buffer.alloc(0));
    const a = await open('n1');
    const pending = a.discover(raw.address);
    await until(() => raw.sockets.length === 1);
    await a.close();
    expect(await pending).toBeNull();
    await until(() => raw.sockets[0]!.destroyed);
  });

  it('rejects when its port is taken', async () => {
    await open('n1');
    const taken = world.opened[0]!.address;
    const second = openTcpTransport({
      self: 'n2',
      listen: taken,
      incarnation: 'i',
      clusterId: () => null,
      clock: systemClock,
      random: systemRandom,
    });
    await expect(second).rejects.toThrow(/EADDRINUSE/);
  });

  it('reports an invalid address and connects once it is corrected', async () => {
    const a = await open('n1');
    await open('n2');
    const events = eventsOf(a);
    a.setPeers(new Map([['n2', { address: 'nowhere', incarnation: null }]]));
    expect(reasons()).toEqual(['outbound_broken: invalid address: nowhere']);
    a.setPeers(new Map([['n2', { address: world.address('n2'), incarnation: null }]]));
    await until(() => events.length === 1);
    expect(events).toEqual(['n2 up']);
  });
});
