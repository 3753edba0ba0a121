/** Parses a connection's input into requests: arrays of bulk strings, or inline commands as typed into telnet. */
import { MAX_VALUE_BYTES } from '../../api/limits/cluster-limits.ts';
import { type Bytes, ELEMENT_BYTES, type ErrorReply } from './reply.ts';

export interface ParserLimits {
  /** A larger request is rejected, and the rest of it is discarded. Each argument counts `ELEMENT_BYTES` more. */
  readonly requestBytes: number;
  /** A request that exceeds `arguments` or `argumentBytes` is a protocol error. */
  readonly arguments: number;
  readonly argumentBytes: number;
}

/** Valkey's limits for a client that has not authenticated. */
export const ANONYMOUS_PARSER_LIMITS: ParserLimits = { requestBytes: 65_536, arguments: 10, argumentBytes: 16_384 };

export const parserLimits = (requestBytes: number): ParserLimits => ({
  requestBytes,
  arguments: 16 * 1_048_576,
  argumentBytes: MAX_VALUE_BYTES,
});

/** The input cannot be parsed any further. The message is the error reply. */
export class ProtocolError extends Error {
  constructor(problem: Bytes) {
    super(`ERR Protocol error: ${problem}`);
  }
}

/**
 * The command and its arguments, or why it was discarded and the command's name, if that had arrived. If it `isPartial`,
 * the next request has further arguments of the same command.
 */
export type Request = (Bytes[] & { readonly isPartial?: true }) | (ErrorReply & { readonly name?: Bytes | undefined });

/** Valkey's own limit on a string. Above it, errors use Valkey's text instead of naming Quorate's lower limit. */
export const MAX_VALKEY_BULK_BYTES = 512 * 1_048_576;
const MAX_LINE_BYTES = 65_536;
const EMPTY: Buffer = Buffer.alloc(0);
const [LF, CR, STAR, DOLLAR, ZERO] = [0x0a, 0x0d, 0x2a, 0x24, 0x30];

export class RequestParser {
  limits = ANONYMOUS_PARSER_LIMITS;
  /** Tells whether a command that exceeds `requestBytes` is passed on in parts instead of being discarded. */
  maySplit = (_name: Bytes): boolean => false;
  #input = EMPTY;
  #at = 0;
  /** The start of a line, or of an argument, that has not arrived completely. */
  #partial: Bytes = '';
  /** Null while the rest of a request is being discarded. */
  #args: Bytes[] | null = [];
  #missingArgs = 0;
  /** What is missing of the current argument with its line break, or 0 before its header. */
  #missingBytes = 0;
  #requestBytes = 0;

  /** True if all input has been consumed, so that more may be pushed. */
  get isDrained(): boolean {
    return this.#at === this.#input.length;
  }

  /** True if all input has been consumed, and it ended with a complete request. */
  get isIdle(): boolean {
    return this.isDrained && this.#missingArgs === 0 && this.#partial === '';
  }

  /** The size of the incomplete request, including the announced size of its current argument. */
  get pendingBytes(): number {
    return this.#missingBytes > 0 ? this.#requestBytes : this.#requestBytes + this.#partial.length;
  }

  /** The part of `pendingBytes` that has arrived. */
  get receivedBytes(): number {
    return Math.max(0, this.pendingBytes - this.#missingBytes);
  }

  push(input: Buffer): void {
    if (!this.isDrained) throw new Error('invariant: input is pushed before the previous input is parsed');
    this.#input = input;
    this.#at = 0;
  }

  /** Drops the incomplete request, and what is still to come of it. Returns null if it is not an array. */
  discard(reason: ErrorReply): Request | null {
    if (this.#missingArgs === 0 || this.#args === null) return null;
    const [name] = this.#args;
    this.#args = null;
    this.#requestBytes = 0;
    if (this.#missingBytes > 0) this.#partial = '';
    return { ...reason, name };
  }

  /**
   * Returns the next request, or null if it needs more input.
   * @throws ProtocolError
   */
  next(): Request | null {
    while (!this.isDrained) {
      const request = this.#missingBytes > 0 ? this.#readArgument() : this.#readLine();
      if (request !== null) return request;
    }
    this.#input = EMPTY;
    this.#at = 0;
    return null;
  }

  #readLine(): Request | null {
    const input = this.#input;
    const start = this.#at;
    const end = input.indexOf(LF, start);
    this.#at = end < 0 ? input.length : end + 1;
    if (end >= 0 && this.#partial === '') return this.#onLine(input, start, end);
    this.#partial += input.toString('latin1', start, this.#at);
    if (this.#partial.length > MAX_LINE_BYTES) {
      const kind = this.#partial[0] === '*' ? 'mbulk count string' : 'inline request';
      throw new ProtocolError(`too big ${this.#missingArgs > 0 ? 'bulk count string' : kind}`);
    }
    if (end < 0) return null;
    const line = Buffer.from(this.#partial, 'latin1');
    this.#partial = '';
    return this.#onLine(line, 0, line.length - 1);
  }

  /** @param end the position of the line feed */
  #onLine(input: Buffer, start: number, end: number): Request | null {
    if (this.#missingArgs > 0) return this.#onArgumentHeader(input, start, end);
    if (input[start] !== STAR) return splitInline(input.toString('latin1', start, end));
    const count = lengthOf(input, start, end);
    if (count === null || count >= 2 ** 31 || count < -(2 ** 63)) throw new ProtocolError('invalid multibulk length');
    if (count > this.limits.arguments)
      throw this.#beyondLimit('multibulk length', `${this.limits.arguments} arguments`);
    this.#missingArgs = Math.max(0, count);
    return null;
  }

  #onArgumentHeader(input: Buffer, start: number, end: number): Request | null {
    if (input[start] !== DOLLAR) throw new ProtocolError(`expected '$', got '${String.fromCharCode(input[start]!)}'`);
    const length = lengthOf(input, start, end);
    const { argumentBytes, requestBytes } = this.limits;
    if (length === null || length < 0 || length > MAX_VALKEY_BULK_BYTES) throw new ProtocolError('invalid bulk length');
    if (length > argumentBytes) throw this.#beyondLimit('bulk length', `${argumentBytes} bytes`);
    this.#missingBytes = length + 2;
    if (this.#args === null) return null;
    this.#requestBytes += length + ELEMENT_BYTES;
    if (this.#requestBytes <= requestBytes) return null;
    const args = this.#args;
    if (args.length > 1 && length <= MAX_LINE_BYTES && this.maySplit(args[0]!)) {
      this.#args = [args[0]!];
      this.#requestBytes = length + ELEMENT_BYTES;
      return Object.assign(args, { isPartial: true as const });
    }
    return this.discard({
      error: `ERR command too large: the limit is ${requestBytes} bytes`,
      code: 'value_too_large',
    });
  }

  #beyondLimit(what: string, limit: string): ProtocolError {
    const isAnonymous = this.limits === ANONYMOUS_PARSER_LIMITS;
    return new ProtocolError(isAnonymous ? `unauthenticated ${what}` : `invalid ${what}; the limit is ${limit}`);
  }

  #readArgument(): Request | null {
    const input = this.#input;
    const start = this.#at;
    const breakAt = start + this.#missingBytes - 2;
    this.#at = Math.min(input.length, breakAt + 2);
    this.#missingBytes -= this.#at - start;
    // A wrong length would otherwise store a truncated value, and run its remainder as commands.
    const isWrong = (at: number, byte: number): boolean => at >= start && at < input.length && input[at] !== byte;
    if (isWrong(breakAt, CR) || isWrong(breakAt + 1, LF)) throw new ProtocolError('invalid CRLF in request');
    const args = this.#args;
    if (args !== null && breakAt > start) this.#partial += input.toString('latin1', start, breakAt);
    if (this.#missingBytes > 0) return null;
    args?.push(this.#partial);
    this.#partial = '';
    if (--this.#missingArgs > 0) return null;
    this.#args = [];
    this.#requestBytes = 0;
    return args;
  }
}

/** Parses the integer between the type byte at `start` and the line break. Returns null if there is none. */
function lengthOf(input: Buffer, start: number, end: number): number | null {
  const isNegative = input[start + 1] === 0x2d;
  const first = start + (isNegative ? 2 : 1);
  const last = end - 2;
  if (input[end - 1] !== CR || last < first || ((last > first || isNegative) && input[first] === ZERO)) return null;
  let value = 0;
  for (let at = first; at <= last; at++) {
    const digit = input[at]! - ZERO;
    if (digit < 0 || digit > 9) return null;
    value = value * 10 + digit;
  }
  return isNegative ? -value : value;
}

const ESCAPES: Readonly<Record<string, string>> = { n: '\n', r: '\r', t: '\t', b: '\b', a: '\x07' };
/** A part of an argument, and the white space that ends the argument. */
const INLINE_PART =
  /(?:([^ \t\r"']+)|"((?:[^"\\]|\\.)*)"|'((?:[^'\\]|\\'(?!\r?$)|\\(?!'(?!\r?$)))*)')([ \t\r][ \t\r\v\f]*)?/sy;

/** Splits a line at white space, with the quoting rules of valkey-cli. Returns null for an empty line. */
function splitInline(text: Bytes): Bytes[] | null {
  const line = text.replace(/^[ \t\r\v\f]+/, '');
  const args: Bytes[] = [];
  let arg = '';
  for (INLINE_PART.lastIndex = 0; INLINE_PART.lastIndex < line.length;) {
    const match = INLINE_PART.exec(line);
    if (match === null) throw new ProtocolError('unbalanced quotes in request');
    const [, word = '', doubleQuoted = '', singleQuoted = '', space] = match;
    const unescaped = doubleQuoted.replace(
      /\\(?:x([\da-fA-F]{2})|(.))/gs,
      (_, hex: string | undefined, other: string) =>
        hex === undefined ? (ESCAPES[other] ?? other) : String.fromCharCode(Number.parseInt(hex, 16)),
    );
    arg += word + unescaped + singleQuoted.replaceAll("\\'", "'");
    if (space === undefined && INLINE_PART.lastIndex < line.length) continue;
    args.push(arg);
    arg = '';
  }
  return args.length === 0 ? null : args;
}
