/** Responds to malformed, oversized and timed-out HTTP messages with a problem document, then closes the connection. */
import type { IncomingMessage } from 'node:http';
import type { Socket } from 'node:net';
import { MAX_KEY_BYTES } from '../../../api/limits/cluster-limits.ts';
import { connectionOf } from './connection.ts';
import {
  type HttpResponse,
  methodNotAllowed,
  type ProblemOptions,
  problemResponse,
  rejectionResponse,
} from './response.ts';

/** The error passed to the server's `clientError` event. */
interface ParserError extends Error {
  readonly code?: string;
  readonly rawPacket?: Buffer;
}

export function handleClientError(error: ParserError, socket: Socket, epoch: () => number): void {
  if (error.code === 'ECONNRESET') {
    socket.destroy();
    return;
  }
  if (error.code === 'ERR_HTTP_REQUEST_TIMEOUT' && !isLate(socket)) return;
  respondAndClose(socket, responseTo(error, connectionOf(socket)?.longHead ?? error.rawPacket, epoch()));
}

/**
 * True if a request is really overdue. Node.js also times out connections that have sent nothing; a pooling client
 * would mistake that 408 for the response to its first request. `server.timeout` closes those silently.
 */
function isLate(socket: Socket): boolean {
  // With a backlog, the rest of the request may have arrived in time and be waiting for this node to parse it.
  return socket.bytesRead !== 0 && connectionOf(socket)?.hasBacklog !== true;
}

/** Rejects CONNECT, for which Node.js provides only the raw socket. */
export function rejectConnect(req: IncomingMessage, socket: Socket, epoch: () => number): void {
  // Node.js has removed its own listeners.
  socket.on('error', () => socket.destroy());
  socket.on('timeout', () => socket.destroy());
  const rejection = methodNotAllowed(req.method ?? '', 'GET, HEAD, PUT, POST, DELETE');
  respondAndClose(socket, rejectionResponse(rejection, epoch()));
}

function respondAndClose(socket: Socket, response: HttpResponse): void {
  connectionOf(socket)?.stop();
  if (!socket.writable || connectionOf(socket)?.pendingResponse?.headersSent === true) {
    socket.destroy();
    return;
  }
  socket.end(rawResponse(response));
  // Do not wait for the client to close its side.
  socket.once('finish', () => socket.destroy());
}

/** @param packet the start of the request, if it is known */
function responseTo(error: ParserError, packet: Buffer | undefined, epoch: number): HttpResponse {
  const problem = (detail: string, options: ProblemOptions = {}): HttpResponse =>
    problemResponse({ code: 'invalid_argument', detail }, epoch, options);
  switch (error.code) {
    case 'HPE_HEADER_OVERFLOW':
      if (isOverlongKey(packet)) {
        return problemResponse(
          { code: 'key_too_large', detail: `the key is longer than ${MAX_KEY_BYTES} bytes` },
          epoch,
        );
      }
      return problem('the request headers are too large', {
        status: 431,
        title: 'Request header fields too large',
      });
    case 'HPE_INVALID_URL': {
      // Node.js rejects bytes above 0x7f (RFC 3986), and curl does not escape them.
      const detail = 'the path or query has a byte that must be percent-encoded, such as é as %C3%A9';
      return problemResponse({ code: isKeyRequest(packet) ? 'invalid_key' : 'invalid_argument', detail }, epoch);
    }
    case 'ERR_HTTP_REQUEST_TIMEOUT':
      return problem('the request did not arrive in time', { status: 408, title: 'Request timeout' });
    case 'HPE_CHUNK_EXTENSIONS_OVERFLOW':
      return problem('the chunk extensions are too large', {
        status: 413,
        title: 'Content too large',
      });
    default:
      return problem(`malformed HTTP/1.1 request: ${error.message}`);
  }
}

/** True if the packet starts with a request line for a key, longer than any valid key could make it. */
function isOverlongKey(packet: Buffer | undefined): boolean {
  if (packet === undefined) return false;
  const lineEnd = packet.indexOf('\n');
  if (lineEnd >= 0 && lineEnd < MAX_KEY_BYTES * 8) return false;
  return isKeyRequest(packet);
}

function isKeyRequest(packet: Buffer | undefined): boolean {
  return packet !== undefined && /^[A-Z]+ \/v1\/kv\//.test(packet.toString('latin1', 0, 64));
}

const REASONS: Readonly<Record<number, string>> = {
  400: 'Bad Request',
  405: 'Method Not Allowed',
  408: 'Request Timeout',
  413: 'Content Too Large',
  414: 'URI Too Long',
  429: 'Too Many Requests',
  431: 'Request Header Fields Too Large',
};

/** Serializes a final response for a socket that has no `ServerResponse`. */
export function rawResponse(response: HttpResponse): string {
  const { status, headers, body } = response;
  let text = `HTTP/1.1 ${status} ${REASONS[status] ?? ''}\r\nConnection: close\r\n`;
  text += `Date: ${new Date().toUTCString()}\r\n`;
  for (let i = 0; i < headers.length; i += 2) text += `${headers[i]}: ${headers[i + 1]}\r\n`;
  return `${text}\r\n${body.toString()}`;
}
