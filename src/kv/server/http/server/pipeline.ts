/**
 * Runs the pipelined requests of a connection one at a time, so that a read sees the write sent before it and writes
 * keep their order (RFC 9112 section 9.3.2). Node.js would run them concurrently and order only the responses.
 *
 * The socket is paused while requests are queued, which bounds the queue to one read.
 */
import type { IncomingMessage, ServerResponse } from 'node:http';
import type { Socket } from 'node:net';
import type { Duplex } from 'node:stream';

/** Number of queued requests, for connections that pipeline. */
const waitingCounts = new WeakMap<Duplex, number>();

/** True if the socket is paused because requests are queued. */
export function hasQueuedRequests(socket: Duplex): boolean {
  return (waitingCounts.get(socket) ?? 0) > 0;
}

/** True if all earlier responses have been sent. Node.js assigns the socket to a response only then. */
export function isFirstInPipeline(res: ServerResponse): boolean {
  return res.socket !== null;
}

/** Calls `begin` once all earlier responses have been sent, or never if the connection closes first. */
export function queueRequest(req: IncomingMessage, res: ServerResponse, begin: () => void): void {
  const { socket } = req;
  const waiting = waitingCounts.get(socket) ?? 0;
  waitingCounts.set(socket, waiting + 1);
  if (waiting === 0) {
    socket.on('resume', pause);
    socket.pause();
  }
  res.once('socket', () => {
    const left = waitingCounts.get(socket)! - 1;
    waitingCounts.set(socket, left);
    if (left === 0) {
      socket.off('resume', pause);
      socket.resume();
    }
    // Node.js has not finished assigning the socket.
    process.nextTick(begin);
  });
}

/** Pauses the socket again: Node.js resumes it after each message. */
function pause(this: Socket): void {
  this.pause();
}
