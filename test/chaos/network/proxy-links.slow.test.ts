/** Tests per-direction fault injection in the TCP proxies. */
import { connect, createServer, type Server, type Socket } from 'node:net';
import { afterEach, beforeEach, describe, expect, it } from 'vitest';
import { encodeHello } from '../../../src/raft/transport/handshake.js';
import { freePorts } from '../../e2e/support/ports.js';
import { until } from '../../e2e/support/until.js';
import { SimRandom } from '../../support/random.js';
import { sleep } from '../sleep.js';
import { bothWays } from './links.js';
import { ProxyLinks } from './proxy-links.js';

const HOLD_MS = 150;

/** Fake node that records and echoes what it receives. */
class Echo {
  readonly server: Server;
  readonly sockets = new Set<Socket>();
  received = '';

  constructor() {
    this.server = createServer((socket) => {
      this.sockets.add(socket);
      socket.on('error', () => undefined);
      socket.on('data', (chunk: Buffer) => {
        this.received += chunk.toString('latin1');
        socket.write(chunk);
      });
    });
  }

  close(): void {
    for (const socket of this.sockets) socket.destroy();
    this.server.close();
  }
}

/** Fake peer that connects and sends a handshake. */
class Dialer {
  readonly socket: Socket;
  echoed = '';
  closed = false;

  constructor(port: number, from: string) {
    this.socket = connect(port, '127.0.0.1');
    this.socket.on('error', () => undefined);
    this.socket.on('close', () => {
      this.closed = true;
    });
    this.socket.on('data', (chunk: Buffer) => {
      this.echoed += chunk.toString('latin1');
    });
    this.socket.write(encodeHello({ clusterId: 'c', node: from, incarnation: '00', target: 'n2' }));
  }
}

let echo: Echo;
let links: ProxyLinks;
let proxyPort: number;
const dialers: Dialer[] = [];

beforeEach(async () => {
  const [peerPort = 0, front = 0] = await freePorts(2);
  echo = new Echo();
  await new Promise<void>((done) => echo.server.listen(peerPort, '127.0.0.1', done));
  links = await ProxyLinks.open([{ proxyPort: front, peerPort }], new SimRandom('proxy test'));
  links.attach('n2', 0);
  proxyPort = front;
});
afterEach(async () => {
  for (const { socket } of dialers.splice(0)) socket.destroy();
  await links.close();
  echo.close();
});

async function dial(from: string): Promise<Dialer> {
  const dialer = new Dialer(proxyPort, from);
  dialers.push(dialer);
  await until(`the greeting of ${from} to arrive`, 2_000, async () => echo.received.includes(from));
  await until('its echo', 2_000, async () => dialer.echoed.includes(from));
  return dialer;
}

/** Expects the proxy to close a new connection. */
async function refused(port: number): Promise<void> {
  const dialer = new Dialer(port, 'n1');
  dialers.push(dialer);
  await until('the connection to close', 2_000, async () => dialer.closed);
  expect(dialer.echoed).toBe('');
}

const seen = (what: () => string, text: string): Promise<boolean> =>
  until(`${text} to arrive`, 2_000, async () => what().includes(text));

describe('ProxyLinks', () => {
  it('forwards the handshake and data in both directions', async () => {
    const n1 = await dial('n1');
    n1.socket.write('hello');
    await seen(() => n1.echoed, 'hello');
    expect(echo.received.endsWith('hello')).toBe(true);
  });

  it('buffers a cut direction and delivers in order after healing', async () => {
    const n1 = await dial('n1');
    await links.set([{ from: 'n1', to: 'n2' }], { cut: true });
    n1.socket.write('first ');
    n1.socket.write('second');
    await sleep(HOLD_MS);
    expect(echo.received).not.toContain('first');
    for (const socket of echo.sockets) socket.write('the other way');
    await seen(() => n1.echoed, 'the other way');
    await links.heal();
    await seen(() => echo.received, 'first second');
    expect(n1.closed).toBe(false);
  });

  it('cuts by source node', async () => {
    const [n1, n3] = [await dial('n1'), await dial('n3')];
    await links.set(bothWays(['n1'], ['n2']), { cut: true });
    n1.socket.write('from one');
    n3.socket.write('from three');
    await seen(() => echo.received, 'from three');
    await sleep(HOLD_MS);
    expect(echo.received).not.toContain('from one');
  });

  it('applies a cut to new connections', async () => {
    await links.set(bothWays(['n1'], ['n2']), { cut: true });
    const n1 = new Dialer(proxyPort, 'n1');
    dialers.push(n1);
    await sleep(HOLD_MS);
    expect(echo.received).toBe('');
    await links.heal();
    await seen(() => echo.received, 'n1');
  });

  it('adds delay', async () => {
    const n1 = await dial('n1');
    await links.set([{ from: 'n1', to: 'n2' }], { delayMs: 200 });
    const sentMs = performance.now();
    n1.socket.write('late');
    await seen(() => echo.received, 'late');
    expect(performance.now() - sentMs).toBeGreaterThanOrEqual(195);
  });

  it('keeps the stream intact under loss, and injects resets', async () => {
    const n1 = await dial('n1');
    await links.set([{ from: 'n1', to: 'n2' }], { loss: 0.5 });
    const pieces = Array.from({ length: 20 }, (_, i) => `<${i}>`);
    for (const piece of pieces) {
      n1.socket.write(piece);
      await sleep(5);
    }
    await seen(() => echo.received, pieces.join(''));
    await links.set([{ from: 'n1', to: 'n2' }], { reset: 1 });
    n1.socket.write('the last');
    await until('a broken connection', 2_000, async () => n1.closed);
    expect(echo.received).not.toContain('the last');
  });

  it('clears connections and faults when a node is replaced', async () => {
    const [n1, early] = [await dial('n1'), await dial('n3')];
    await links.set(bothWays(['n1'], ['n2']), { cut: true });
    n1.socket.write('held back');
    await sleep(HOLD_MS);
    links.detach('n2');
    await until('broken connections', 2_000, async () => n1.closed && early.closed);
    await refused(proxyPort);
    links.attach('n4', 0);
    echo.received = '';
    // n4 does not inherit the partition of n2.
    await dial('n1');
    expect(echo.received).not.toContain('held back');
    await links.set([{ from: 'n3', to: 'n4' }], { cut: true });
    const n3 = new Dialer(proxyPort, 'n3');
    dialers.push(n3);
    await sleep(HOLD_MS);
    expect(echo.received).not.toContain('n3');
  });

  it('closes connections with an invalid handshake', async () => {
    const stranger = connect(proxyPort, '127.0.0.1');
    const ended = new Promise((done) => stranger.once('close', done));
    stranger.on('error', () => undefined);
    stranger.write('GET / HTTP/1.1\r\n\r\n');
    await ended;
    expect(echo.received).toBe('');
  });

  it('applies backpressure during a cut', async () => {
    const n1 = await dial('n1');
    await links.set([{ from: 'n1', to: 'n2' }], { cut: true });
    const block = Buffer.alloc(8 * 1024 * 1024, 'x');
    n1.socket.write(block);
    await sleep(HOLD_MS);
    expect(n1.socket.writableLength).toBeGreaterThan(0);
    await links.heal();
    await until('all of it', 5_000, async () => echo.received.length > block.length);
  });
});
