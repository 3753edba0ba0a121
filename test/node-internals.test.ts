/** Checks that this version of Node.js has the undocumented behaviour on which node-internals.ts relies. */
import { once } from 'node:events';
import { createServer, type ServerResponse } from 'node:http';
import { createServer as createHttpsServer } from 'node:https';
import { type AddressInfo, connect, type Server, type Socket } from 'node:net';
import { text } from 'node:stream/consumers';
import { setImmediate } from 'node:timers/promises';
import { connect as connectTls } from 'node:tls';
import { expect, it, onTestFinished, vi } from 'vitest';
import * as internals from '../src/node-internals.ts';
import { credentialsOf, newAuthority } from './support/certificates.ts';
import { needsLinux } from './support/platform.ts';

const GET = 'GET / HTTP/1.1\r\nHost: x\r\n\r\n';

async function connectTo(server: Server): Promise<{ client: Socket; socket: Socket }> {
  await once(server.listen(0, '127.0.0.1'), 'listening');
  const client = connect((server.address() as AddressInfo).port, '127.0.0.1');
  const [socket] = await once(server, 'connection');
  onTestFinished(() => void [client.destroy(), socket.destroy(), server.close()]);
  return { client, socket };
}

it('leaves parsing, resuming and closing an HTTP connection to the caller', async () => {
  const responses: ServerResponse[] = [];
  const { client, socket } = await connectTo(createServer((_, res) => responses.push(res)));
  const control = { onData: vi.fn(), mayResume: vi.fn(() => false), deferClose: vi.fn(() => true) };
  const parser = internals.takeHttpParser(socket, control);
  client.end(GET);
  await once(socket, 'end');
  expect([responses.length, socket.writable]).toEqual([0, true]);
  parser.write(control.onData.mock.calls[0]![0]);
  const res = responses[0]!;
  expect([res.req.complete, internals.keepsAlive(res), socket.pause().resume().isPaused()]).toEqual([true, true, true]);
  internals.closeAfter(res);
  await once(res.end(), 'close');
  expect([res.socket, control.deferClose.mock.calls.length, socket.writable]).toEqual([null, 1, true]);
  parser.end();
  expect(await text(client)).toContain('Connection: close');
});

it('stops accepting without closing an idle connection', async () => {
  const server = createServer((_, res) => res.end());
  const { client, socket } = await connectTo(server);
  client.write(GET);
  await once(client, 'data');
  internals.stopAccepting(server, () => {});
  expect([server.listening, socket.destroyed]).toEqual([false, false]);
});

it('starts a TLS handshake on demand, finds its TCP socket, and sees a reset that has not been read', async (context) => {
  needsLinux(context, 'a reset that takes effect at once');
  const { ca, ...certificate } = await credentialsOf(await newAuthority(), 'n1');
  const server = createHttpsServer(certificate);
  const startHandshake = internals.takeHandshakes(server);
  const { client, socket } = await connectTo(server);
  connectTls({ socket: client, host: '127.0.0.1', ca }).on('error', () => {});
  await once(socket, 'readable');
  startHandshake(socket);
  const [secure] = await once(server, 'secureConnection');
  expect(internals.tcpSocketOf(secure)).toBe(socket);
  expect(internals.isConnected(secure)).toBe(true);
  client.resetAndDestroy();
  expect([secure.destroyed, internals.isConnected(secure)]).toEqual([false, false]);
  // This still runs within the handshake's callback. Closing the TCP socket there crashes Node.js 26.
  await setImmediate();
});
