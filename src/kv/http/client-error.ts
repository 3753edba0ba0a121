/**
 * What is not HTTP, or too much of it, still gets an answer that explains itself, and then the connection ends.
 */
import type { IncomingMessage } from 'node:http';
import type { Duplex } from 'node:stream';
import type { AnsweringSocket } from './connections.js';
import {
  type HttpResponse,
  type ProblemOptions,
  problemResponse,
  refusalResponse,
  refuseMethod,
} from './http-response.js';
import { KEY_BYTES_MAX } from './keys/key-text.js';
import { isHeldUp } from './pipeline.js';

/** What node keeps on a parser's error, and does not declare. */
interface ParserError extends Error {
  readonly code?: string;
  readonly rawPacket?: Buffer;
}

/** Connections with an error that is answered, or will be. */
const broken = new WeakSet<Duplex>();

export function answerGarbage(error: ParserError, socket: AnsweringSocket, epoch: () => number): void {
  if (error.code === 'ECONNRESET') {
    socket.destroy();
    return;
  }
  if (error.code === 'ERR_HTTP_REQUEST_TIMEOUT' && !isLate(socket)) return;
  // Node reads on, and makes an error with a copy of each read: none but the first may be kept while its answer waits.
  if (broken.has(socket)) return;
  broken.add(socket);
  afterAnswersBefore(socket, () => answerLast(socket, responseTo(error, epoch())));
}

/**
 * Node also counts from when a connection is made. Where nothing has come on it there is no request to be answered: a client that
 * keeps it for later would take the answer for that of the first one it sends. `server.timeout` ends it in silence.
 */
function isLate(socket: AnsweringSocket): boolean {
  // While held up, the rest of that request may have come long ago: it is we who do not read.
  return socket.bytesRead !== 0 && !isHeldUp(socket);
}

/** CONNECT asks for a tunnel, for which Node hands over the bare socket: this is no proxy. */
export function refuseConnect(req: IncomingMessage, socket: AnsweringSocket, epoch: () => number): void {
  // Nobody else listens any more.
  socket.on('error', () => socket.destroy());
  socket.on('timeout', () => socket.destroy());
  const refusal = refuseMethod(req.method ?? '', 'GET, HEAD, PUT, POST, DELETE');
  afterAnswersBefore(socket, () => answerLast(socket, refusalResponse(refusal, epoch())));
}

/** Pipelined requests before this one are still being answered: its answer must not be taken for one of theirs. */
function afterAnswersBefore(socket: AnsweringSocket, answer: () => void): void {
  const pending = socket._httpMessage;
  if (pending?.req.complete === true) pending.once('close', () => afterAnswersBefore(socket, answer));
  else answer();
}

function answerLast(socket: AnsweringSocket, response: HttpResponse): void {
  if (!socket.writable || socket._httpMessage?.headersSent === true) {
    socket.destroy();
    return;
  }
  socket.end(rawResponse(response));
  // A client that never ends its side must not keep the socket.
  socket.once('finish', () => socket.destroy());
}

function responseTo(error: ParserError, epoch: number): HttpResponse {
  const problem = (detail: string, options: ProblemOptions = {}): HttpResponse =>
    problemResponse({ code: 'invalid_argument', detail }, epoch, options);
  switch (error.code) {
    case 'HPE_HEADER_OVERFLOW':
      if (isOverlongKey(error.rawPacket)) {
        return problemResponse(
          { code: 'key_too_large', detail: `the key is longer than ${KEY_BYTES_MAX} bytes` },
          epoch,
        );
      }
      return problem('the headers are larger than this node reads', {
        status: 431,
        title: 'Request header fields too large',
      });
    case 'HPE_INVALID_URL': {
      // Node's parser takes no byte above 0x7f here, as RFC 3986 has it; curl sends what it is given.
      const detail = 'the path or query has a byte that must be percent-encoded, such as é as %C3%A9';
      return problemResponse({ code: namesKey(error.rawPacket) ? 'invalid_key' : 'invalid_argument', detail }, epoch);
    }
    case 'ERR_HTTP_REQUEST_TIMEOUT':
      return problem('the request did not arrive in time', { status: 408, title: 'Request timeout' });
    case 'HPE_CHUNK_EXTENSIONS_OVERFLOW':
      return problem('the chunk extensions are larger than this node reads', {
        status: 413,
        title: 'Content too large',
      });
    default:
      return problem(`this is not a request of HTTP/1.1: ${error.message}`);
  }
}

/** The request line alone is longer than any key needs, and it names a key. Known only where the packet begins with it. */
function isOverlongKey(packet: Buffer | undefined): boolean {
  if (packet === undefined) return false;
  const lineEnd = packet.indexOf('\n');
  if (lineEnd >= 0 && lineEnd < KEY_BYTES_MAX * 8) return false;
  return namesKey(packet);
}

function namesKey(packet: Buffer | undefined): boolean {
  return packet !== undefined && /^[A-Z]+ \/v1\/kv\//.test(packet.toString('latin1', 0, 64));
}

const REASONS: Readonly<Record<number, string>> = {
  400: 'Bad Request',
  405: 'Method Not Allowed',
  408: 'Request Timeout',
  413: 'Content Too Large',
  414: 'URI Too Long',
  431: 'Request Header Fields Too Large',
};

function rawResponse(response: HttpResponse): string {
  const { status, headers, body } = response;
  let text = `HTTP/1.1 ${status} ${REASONS[status] ?? ''}\r\nConnection: close\r\nDate: ${new Date().toUTCString()}\r\n`;
  for (let i = 0; i < headers.length; i += 2) text += `${headers[i]}: ${headers[i + 1]}\r\n`;
  return `${text}\r\n${body.toString()}`;
}
