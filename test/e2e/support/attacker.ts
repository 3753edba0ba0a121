/**
 * A child process that runs one of `ATTACKS`, so that its work delays no other client of a test. Its first message is
 * an `AttackOrder`, to which it responds once it has connected. It responds to the second with an `AttackReport`.
 */
import { connect, createSecureContext, type SecureContext } from 'node:tls';
import { ATTACKS, type Attack, type AttackOrder, type AttackReport } from './attacks.ts';

const RECONNECT_MS = 500;
/** Distinct requests. More would only slow the start. */
const VARIANTS = 16;
const statuses = new Set<string>();

/** Resolves once the connection has been made or has failed. */
function open(endpoint: string, secureContext: SecureContext, bytes: Buffer, reads: boolean): Promise<void> {
  const { hostname: host, port } = new URL(endpoint);
  const socket = connect({ host, port: Number(port), secureContext });
  let leftBytes = 0;
  const onData = (chunk: Buffer): void => {
    if (leftBytes === 0) {
      const text = chunk.toString('latin1', 0, 2_048);
      const status = /^(?:HTTP\/1\.1 )?(\d{3}) /.exec(text)?.[1];
      // The start of the status line can arrive by itself.
      if (status === undefined) return;
      statuses.add(status);
      leftBytes = text.indexOf('\r\n\r\n') + 4 + Number(/content-length: (\d+)/i.exec(text)?.[1] ?? Infinity);
    }
    leftBytes -= chunk.length;
    if (leftBytes === 0) socket.write(bytes);
  };
  socket.on('error', () => {});
  socket.on('close', () => setTimeout(() => open(endpoint, secureContext, bytes, reads), RECONNECT_MS));
  socket.once('secureConnect', () => {
    if (reads) socket.on('data', onData);
    else socket.pause();
    socket.write(bytes);
  });
  return new Promise((resolve) => socket.once('secureConnect', resolve).once('close', resolve));
}

process.once('message', async (order: AttackOrder) => {
  const { connections, reads, send }: Attack = ATTACKS[order.name];
  const secureContext = createSecureContext({ ca: order.ca });
  const variants = Array.from({ length: VARIANTS }, (_, n) => Buffer.from(send(order, n)));
  await Promise.all(
    Array.from({ length: connections }, (_, n) => open(order.endpoint, secureContext, variants[n % VARIANTS]!, reads)),
  );
  process.once('message', () => process.send!([...statuses] satisfies AttackReport));
  process.send!('started');
});
process.once('disconnect', () => process.exit());
