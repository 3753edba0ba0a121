/** Tests the transport with mutual TLS. */

import { once } from 'node:events';
import { connect as connectTcp } from 'node:net';
import { afterEach, describe, expect, it, vi } from 'vitest';
import { Channel } from '../../../src/raft/index.ts';
import {
  openTcpTransport,
  type TcpTransport,
  type TcpTransportOptions,
  type TransportTls,
} from '../../../src/raft/transport/index.ts';
import { credentialsOf, newAuthority } from '../../support/certificates.ts';
import { systemClock, systemRandom } from './system-clock.ts';
import { until } from './tcp-world.ts';

const [ca, otherCa] = [await newAuthority(), await newAuthority()];
const [n1, n2] = [await credentialsOf(ca, 'n1'), await credentialsOf(ca, 'n2')];
const bothCas = ca.cert + otherCa.cert;

/** Credentials with which nobody may act as n1, and the reason that a listener logs. */
const IMPOSTORS: [string, TransportTls | undefined, RegExp][] = [
  // The wording depends on the version of OpenSSL.
  ['no TLS', undefined, /wrong version|packet length too long/],
  ['no certificate', { ...n1, cert: '', key: '' }, /did not return a certificate/],
  ["a foreign CA's certificate", { ...(await credentialsOf(otherCa, 'n1')), ca: ca.cert }, /UNABLE_TO_VERIFY/],
  ['an expired certificate', await credentialsOf(ca, 'n1', { validMs: -5_000 }), /CERT_HAS_EXPIRED/],
  ["another node's certificate", await credentialsOf(ca, 'n11'), /CN=n11 lacks the name/],
  ['a certificate for a host of its name', await credentialsOf(ca, 'n1', { hosts: ['n1', '127.0.0.1'] }), /lacks/],
  ['a wildcard certificate', await credentialsOf(ca, '*'), /lacks/],
  ['a name that imitates two', await credentialsOf(ca, 'x, DNS:n1.node.quorate.internal, DNS:y'), /lacks/],
];

describe('transport over TLS', () => {
  const opened: TcpTransport[] = [];
  const events: string[] = [];

  afterEach(async () => {
    await Promise.all(opened.splice(0).map((transport) => transport.close()));
    events.length = 0;
  });

  const open = async (
    self: string,
    tls?: TransportTls,
    options?: Partial<TcpTransportOptions>,
  ): Promise<TcpTransport> => {
    const transport = await openTcpTransport({
      self,
      listen: { host: '127.0.0.1', port: 0 },
      incarnation: self,
      clusterId: () => 'c1',
      clock: systemClock,
      random: systemRandom,
      onEvent: ({ name, remote, reason }) => events.push(`${self} ${name} ${remote} ${reason}`),
      limits: { renewMs: 1_000, untrustedMs: 1_000 },
      tls,
      ...options,
    });
    opened.push(transport);
    return transport;
  };
  const addressOf = ({ address }: TcpTransport): string => `127.0.0.1:${address.port}`;
  const eventsOf = (transport: TcpTransport): string[] => {
    const seen: string[] = [];
    transport.onPeer((_peer, event) => seen.push(event.kind));
    return seen;
  };
  const connect = (from: TcpTransport, to: TcpTransport): void =>
    from.setPeers(new Map([[to.self, { address: addressOf(to), incarnation: to.self }]]));

  it('carries small and large frames on all channels', async () => {
    const [a, b] = [await open('n1', n1), await open('n2', n2)];
    const sizes = new Map<Channel, number>();
    for (const channel of Object.values(Channel))
      b.onFrame(channel, (_from, frame) => sizes.set(channel, frame.length));
    connect(a, b);
    await until(() => a.stats().connected === 1);
    for (const channel of Object.values(Channel)) a.send('n2', channel, Buffer.alloc(channel * 2_000_000));
    await until(() => sizes.size === 3);
    expect([...sizes].sort()).toEqual([
      [Channel.Raft, 0],
      [Channel.Rpc, 2_000_000],
      [Channel.Snapshot, 4_000_000],
    ]);
  });

  it.each(IMPOSTORS)('rejects a dialler with %s', async (_, tls, reason) => {
    const admit = vi.fn(() => null);
    const [impostor, b] = [await open('n1', tls), await open('n2', n2, { admit })];
    connect(impostor, b);
    await until(() => events.some((event) => event.startsWith('n2 inbound_refused 127.0.0.1')));
    expect(events.find((event) => event.startsWith('n2'))).toMatch(reason);
    expect(await impostor.discover(addressOf(b))).toBeNull();
    expect([impostor.stats().connected, b.stats().inbound, admit.mock.calls.length]).toEqual([0, 0, 0]);
  });

  it.each(IMPOSTORS)('does not believe a listener with %s', { tags: 'slow' }, async (_, tls) => {
    let rejection: string | null = null;
    const [impostor, b] = [
      await open('n1', tls, { admit: () => (rejection === null ? null : { name: 'not_admitted', detail: rejection }) }),
      await open('n2', n2),
    ];
    expect(await b.discover(addressOf(impostor))).toBeNull();
    const seen = eventsOf(b);
    connect(b, impostor);
    await until(() => b.stats().dials >= 3);
    rejection = 'n2 was removed';
    await until(() => b.stats().dials >= 5);
    expect(seen).not.toContain('up');
    expect(events.filter((event) => event.startsWith('n2')).join()).not.toContain('not_admitted');
  });

  it('discovers a node whose certificate comes from an intermediate CA and names no host', async () => {
    const intermediate = await newAuthority(ca);
    const { cert, key } = await credentialsOf(intermediate, 'n1', { hosts: ['n1.node.quorate.internal'] });
    const [a, b] = [await open('n1', { cert: cert + intermediate.cert, key, ca: ca.cert }), await open('n2', n2)];
    expect(await a.discover(addressOf(b))).toEqual({ node: 'n2', incarnation: 'n2', clusterId: 'c1' });
    expect(await b.discover(addressOf(a))).toMatchObject({ node: 'n1' });
  });

  it('switches to another CA without losing, repeating or reordering a frame', { tags: 'slow' }, async () => {
    const next = [await credentialsOf(otherCa, 'n1'), await credentialsOf(otherCa, 'n2')] as const;
    const [a, b] = [await open('n1', n1), await open('n2', n2, { limits: {} })];
    const seen = eventsOf(a);
    const received: number[] = [];
    let sent = 0;
    // Frames larger than the window, so that one is always partly sent.
    const send = (): void => {
      const frame = Buffer.alloc(2_000_001);
      frame.writeUInt32LE(sent++);
      a.send('n2', Channel.Snapshot, frame, 1);
    };
    b.onFrame(Channel.Snapshot, (_from, frame) => {
      received.push(frame.readUInt32LE());
      if (a.stats().dials === 1) send();
    });
    connect(a, b);
    await until(() => seen.length === 1);
    for (let i = 0; i < 3; i++) send();
    a.setTls(next[0]);
    b.setTls(next[1]);
    await until(() => received.length === sent);
    expect(received).toEqual(Array.from({ length: sent }, (_, i) => i));
    expect(a.stats()).toMatchObject({ dials: 2, queuedBytes: 0 });
    expect(seen).toEqual(['up']);
  });

  it.each(['its CA leaves the bundle', 'its certificate expires'])(
    'disconnects a peer when %s',
    { tags: 'slow' },
    async (cause) => {
      const expires = cause.endsWith('expires');
      const own = await credentialsOf(otherCa, 'n1', expires ? { validMs: 3_000 } : {});
      const [a, b] = [await open('n1', { ...own, ca: bothCas }), await open('n2', { ...n2, ca: bothCas })];
      connect(a, b);
      connect(b, a);
      await until(() => b.stats().connected + b.stats().inbound === 2);
      if (!expires) b.setTls(n2);
      await expect.poll(() => b.stats(), { timeout: 15_000 }).toMatchObject({ connected: 0, inbound: 0 });
    },
  );

  it('closes a connection that draws out its TLS handshake', { tags: 'slow' }, async () => {
    const b = await open('n2', n2, { limits: { handshakeMs: 300 } });
    const socket = connectTcp(b.address);
    socket.write(Buffer.from([22, 3, 1, 60, 0]));
    const trickle = setInterval(() => socket.write('x'), 20);
    await once(socket, 'close').catch(() => undefined);
    clearInterval(trickle);
    expect(socket.bytesWritten).toBeLessThan(200);
  });

  it('reports `gone` when the peer has closed', async () => {
    const [a, b] = [await open('n1', n1), await open('n2', n2)];
    const seen = eventsOf(a);
    connect(a, b);
    await until(() => seen.length === 1);
    await b.close();
    await until(() => seen.length === 3);
    expect(seen).toEqual(['up', 'lost', 'gone']);
  });
});
