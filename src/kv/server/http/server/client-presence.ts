/**
 * Detects that the client of a pending response has gone.
 *
 * A FIN does not show that: a client that has only half-closed (`nc -N`) sends one too, and still expects its response.
 * A paused socket does not even report a reset. Only writing tells the cases apart, because a closed socket answers
 * with a reset, which fails the next write. The probes below write bytes that do not change what the client reads.
 */
import type { ServerResponse } from 'node:http';
import type { Socket } from 'node:net';

/** Every response begins with these bytes, so they can be sent before its status is known. */
const RESPONSE_START = 'HTTP/1.1 ';
/** Doubles with each probe, so that the bytes above last for most of the longest timeout. */
const FIRST_PROBE_MS = 100;
/** Event streams ignore comments. After these, the stream's periodic events serve as probes. */
const STREAM_PROBES = [':\n\n', ':\n\n', ':\n\n'];

const probed = new WeakSet<ServerResponse>();

/** True if the connection is closed. If that is in doubt, starts probing, so that a later call can tell. */
export function isClientGone(res: ServerResponse): boolean {
  const { socket } = res.req;
  if (socket.destroyed) return true;
  if ((socket.readableEnded || socket.isPaused()) && !probed.has(res)) {
    probed.add(res);
    let sendEarly: ((text: string) => void) | undefined;
    probe(res, [...RESPONSE_START], (text) => {
      if (res.headersSent) return;
      sendEarly ??= earlyWriter(socket);
      sendEarly(text);
    });
  }
  return false;
}

/** Closes an event stream soon after its client has closed the connection. */
export function probeStream(res: ServerResponse): void {
  const { socket } = res.req;
  const start = (): void => probe(res, STREAM_PROBES, (text) => res.write(text));
  if (socket.readableEnded || socket.isPaused()) start();
  else socket.once('end', start);
}

function probe(res: ServerResponse, texts: readonly string[], write: (text: string) => void, count = 0): void {
  const text = texts[count];
  if (text === undefined) return;
  const send = (): void => {
    if (res.writableEnded || !res.req.socket.writable) return;
    write(text);
    probe(res, texts, write, count + 1);
  };
  setTimeout(send, FIRST_PROBE_MS * 2 ** count).unref();
}

/** Returns a function that sends the start of the socket's next write ahead of it. That write then omits those bytes. */
function earlyWriter(socket: Socket): (text: string) => void {
  const { write } = socket;
  let sentBytes = 0;
  socket.write = (head: string | Uint8Array, ...rest: unknown[]): boolean => {
    socket.write = write;
    if (head.length < sentBytes) throw new Error('invariant: the first write of a response lacks its status line');
    return Reflect.apply(write, socket, [head.slice(sentBytes), ...rest]);
  };
  return (text) => {
    sentBytes += text.length;
    write.call(socket, text);
  };
}
