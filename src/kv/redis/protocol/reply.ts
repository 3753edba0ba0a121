/** Replies, and their encoding in RESP2 and RESP3 (https://valkey.io/topics/protocol). */
import type { ApiError } from '../../api/index.ts';

/**
 * A string with one byte per character (Latin-1). Unlike a `Buffer`, it can be the key of a map, and passes to a worker
 * thread without the memory around it.
 */
export type Bytes = string;

export const toBuffer = (bytes: Bytes): Buffer => Buffer.from(bytes, 'latin1');
const textToBytes = (text: string): Bytes => Buffer.from(text).toString('latin1');

export interface ErrorReply {
  /** Begins with its class, such as `ERR` or `WRONGTYPE`. */
  readonly error: Bytes;
  /** Set if the cluster or the node has rejected the command. For metrics. */
  readonly code?: ApiError['code'];
}

/** A string is a bulk string, and a number an integer. RESP2 has substitutes for the types that it lacks. */
export type Reply =
  | Bytes
  | number
  | bigint
  | boolean
  | null
  | readonly Reply[]
  | ErrorReply
  | { readonly status: Bytes }
  /** Keys and values in turn. */
  | { readonly map: readonly Reply[] }
  | { readonly set: readonly Reply[] }
  /** An array of pairs, which is flat in RESP2. */
  | { readonly pairs: readonly (readonly Reply[])[] }
  | { readonly push: readonly Reply[] }
  /** Several replies to one command. */
  | { readonly sequence: readonly Reply[] }
  | { readonly double: Bytes }
  | { readonly bigNumber: Bytes }
  | { readonly verbatim: Bytes; readonly format: Bytes }
  | { readonly nullArray: true };

export type Protocol = 2 | 3;

export const OK: Reply = { status: 'OK' };
export const NULL_ARRAY: Reply = { nullArray: true };

export const isError = (reply: Reply): reply is ErrorReply =>
  typeof reply === 'object' && reply !== null && 'error' in reply;

/** Ends a command with an error reply. */
export class CommandError extends Error {
  readonly reply: ErrorReply;

  constructor(reply: Bytes | ErrorReply) {
    // A stack trace would cost far more than the command, and one block can have 100,000 errors.
    const { stackTraceLimit } = Error;
    Error.stackTraceLimit = 0;
    super(typeof reply === 'string' ? reply : reply.error);
    Error.stackTraceLimit = stackTraceLimit;
    this.reply = typeof reply === 'string' ? { error: reply } : reply;
  }
}

/** Returns the reply of a `CommandError`, and throws anything else again. */
export function replyOf(error: unknown): ErrorReply {
  if (error instanceof CommandError) return error.reply;
  throw error;
}

/** Libraries repeat a command after `TRYAGAIN`, so it is only for errors that guarantee that nothing was applied. */
const ERROR_CLASSES: Partial<Record<ApiError['code'], string>> = {
  unauthenticated: 'NOAUTH',
  permission_denied: 'NOPERM',
  read_only: 'READONLY',
  quota_exceeded: 'OOM',
  overloaded: 'TRYAGAIN',
  no_leader: 'TRYAGAIN',
  slot_moving: 'TRYAGAIN',
  unavailable: 'TRYAGAIN',
};

/** True for an error that an outage or overload has caused, rather than the command. */
export const isTransient = (reply: Reply): reply is ErrorReply =>
  isError(reply) &&
  reply.code !== undefined &&
  (reply.code === 'outcome_unknown' || ERROR_CLASSES[reply.code] === 'TRYAGAIN');

/** False for an error that a script has made up, which has no code. */
export const isTryAgain = (reply: Reply): boolean => isTransient(reply) && reply.error.startsWith('TRYAGAIN');

export function errorReply({ code, detail, reason, shard }: ApiError): ErrorReply {
  if (code === 'outcome_unknown') {
    const source = shard === undefined ? 'the cluster' : `shard ${shard}`;
    return { code, error: `ERR outcome unknown: ${source} did not respond in time; the command may have been applied` };
  }
  const errorClass = reason === 'disk_full' ? 'OOM' : (ERROR_CLASSES[code] ?? 'ERR');
  return { code, error: `${errorClass} ${textToBytes(detail)}` };
}

/** Rewords the error of a deletion that runs in parts, which must not promise that nothing was applied. */
export function partialDeletion(failure: ErrorReply): ErrorReply {
  const cause = failure.error.replace(/^(TRYAGAIN|READONLY|ERR) (some keys may remain: )?|; nothing was applied$/g, '');
  return { ...failure, error: `${failure.code === 'read_only' ? 'READONLY' : 'ERR'} some keys may remain: ${cause}` };
}

/** The memory and time that an element of a reply or a request costs besides its content, in bytes. */
export const ELEMENT_BYTES = 32;

function elementsOf(reply: Exclude<Reply, Bytes | number | bigint | boolean | null>): readonly Reply[] {
  if (Array.isArray(reply)) return reply;
  const fields = Object.values(reply);
  return Array.isArray(fields[0]) ? fields[0] : fields;
}

/** Estimates the memory that a reply takes while it is encoded. */
export function replyBytes(reply: Reply): number {
  if (typeof reply === 'string') return ELEMENT_BYTES + reply.length;
  if (typeof reply !== 'object' || reply === null || reply === OK) return ELEMENT_BYTES;
  let bytes = ELEMENT_BYTES;
  for (const element of elementsOf(reply)) bytes += replyBytes(element);
  return bytes;
}

const JOINED_ELEMENTS = 1_024;

const bulk = (bytes: Bytes): Bytes => `$${bytes.length}\r\n${bytes}\r\n`;

/** Replaces line breaks with spaces. `replace` would take seconds for millions of them. */
export function oneLine(text: Bytes): Bytes {
  if (!/[\r\n]/.test(text)) return text;
  const bytes = toBuffer(text);
  for (let at = 0; at < bytes.length; at++) if (bytes[at] === 0x0a || bytes[at] === 0x0d) bytes[at] = 0x20;
  return bytes.toString('latin1');
}

/** Errors quote their input, in which a line break would begin another reply. */
const line = (type: string, text: Bytes): Bytes => `${type}${oneLine(text)}\r\n`;

function aggregate(header: string, elements: readonly Reply[], protocol: Protocol): Bytes {
  let bytes = header;
  // Appending element by element would keep millions of small strings alive, which is several times slower.
  for (let at = 0; at < elements.length; at += JOINED_ELEMENTS) {
    const part = elements.length > JOINED_ELEMENTS ? elements.slice(at, at + JOINED_ELEMENTS) : elements;
    bytes += part.map((element) => encodeReply(element, protocol)).join('');
  }
  return bytes;
}

/** `Array.flat` is many times slower. */
function flatten(pairs: readonly (readonly Reply[])[]): Reply[] {
  const flat: Reply[] = [];
  for (const pair of pairs) flat.push(pair[0]!, pair[1]!);
  return flat;
}

/** Encodes a message in parts, so that its subscribers share the last element in memory instead of each having a copy. */
export function encodePush(elements: readonly Bytes[], protocol: Protocol): Bytes[] {
  const head = aggregate(`${protocol === 3 ? '>' : '*'}${elements.length}\r\n`, elements.slice(0, -1), protocol);
  return [`${head}$${elements.at(-1)!.length}\r\n`, elements.at(-1)!, '\r\n'];
}

/** The least size of a value that `encodeInParts` does not copy. */
const MIN_SEPARATE_BYTES = 65_536;

const isSeparate = (reply: Reply): reply is Bytes => typeof reply === 'string' && reply.length >= MIN_SEPARATE_BYTES;

/**
 * Returns the bytes of `encodeReply` in parts, in which each large value of an array stands alone. Joining them would
 * copy the values twice, and an MGET of megabytes would then take more memory than it has reserved.
 */
export function encodeInParts(reply: Reply, protocol: Protocol): Bytes[] {
  if (!Array.isArray(reply) || !reply.some(isSeparate)) return [encodeReply(reply, protocol)];
  const parts = (element: Reply): Bytes[] =>
    isSeparate(element) ? [`$${element.length}\r\n`, element, '\r\n'] : [encodeReply(element, protocol)];
  return [`*${reply.length}\r\n`, ...reply.flatMap(parts)];
}

export function encodeReply(reply: Reply, protocol: Protocol): Bytes {
  if (typeof reply === 'string') return bulk(reply);
  if (reply === OK) return '+OK\r\n';
  if (typeof reply === 'number' || typeof reply === 'bigint') return `:${reply}\r\n`;
  const isResp3 = protocol === 3;
  if (reply === null) return isResp3 ? '_\r\n' : '$-1\r\n';
  if (typeof reply === 'boolean') return isResp3 ? `#${reply ? 't' : 'f'}\r\n` : `:${Number(reply)}\r\n`;
  const list = (type: string, elements: readonly Reply[], count = elements.length): Bytes =>
    aggregate(isResp3 ? `${type}${count}\r\n` : `*${elements.length}\r\n`, elements, protocol);
  if ('length' in reply) return list('*', reply);
  if ('error' in reply) return line('-', reply.error);
  if ('status' in reply) return line('+', reply.status);
  if ('map' in reply) return list('%', reply.map, reply.map.length / 2);
  if ('set' in reply) return list('~', reply.set);
  if ('pairs' in reply) return list('*', isResp3 ? reply.pairs : flatten(reply.pairs));
  if ('push' in reply) return list('>', reply.push);
  if ('sequence' in reply) return aggregate('', reply.sequence, protocol);
  if ('nullArray' in reply) return isResp3 ? '_\r\n' : '*-1\r\n';
  if ('double' in reply) return isResp3 ? line(',', reply.double) : bulk(reply.double);
  if ('bigNumber' in reply) return isResp3 ? line('(', reply.bigNumber) : bulk(reply.bigNumber);
  return isResp3 ? `=${reply.verbatim.length + 4}\r\n${reply.format}:${reply.verbatim}\r\n` : bulk(reply.verbatim);
}
