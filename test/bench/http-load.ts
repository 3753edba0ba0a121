/**
 * Low-overhead HTTP load generator. It sends prebuilt requests on raw keep-alive sockets, one at a time per connection,
 * and parses only the status and length.
 */
import { connect, type Socket } from 'node:net';
import { connect as connectTls } from 'node:tls';
import { build, type Histogram } from 'hdr-histogram-js';

export interface Target {
  readonly host: string;
  readonly port: number;
  /** Enables TLS. */
  readonly ca?: string | undefined;
}

export interface LoadOptions {
  readonly connections: number;
  readonly warmupMs: number;
  readonly durationMs: number;
  /** The i-th connection's target. */
  readonly target: (connection: number) => Target;
  /** Returns the next complete request for connection i. */
  readonly request: (connection: number) => Buffer;
  /** Minimum interval between requests on a connection. Unthrottled by default. */
  readonly intervalMs?: number;
}

export interface LoadResult {
  readonly requests: number;
  readonly perSecond: number;
  readonly p50Ms: number;
  readonly p99Ms: number;
  readonly p999Ms: number;
  readonly maxMs: number;
  /** Number of non-2xx responses and broken connections. */
  readonly errors: number;
}

const HEADER_END = Buffer.from('\r\n\r\n');
const LENGTH = Buffer.from('ontent-Length: ');
const LENGTH_LOWER = Buffer.from('ontent-length: ');

/** Shared by all connections, which parse synchronously. A buffer per read would dominate the cost. */
const READ_BUFFER = Buffer.alloc(64 * 1024);

class Connection {
  readonly #socket: Socket;
  readonly #options: LoadOptions;
  readonly #index: number;
  readonly #record: (latencyUs: number, ok: boolean) => void;
  #buffer: Buffer | null = null;
  #sentAt = 0;
  stopped = false;

  constructor(options: LoadOptions, index: number, record: (latencyUs: number, ok: boolean) => void) {
    this.#options = options;
    this.#index = index;
    this.#record = record;
    const { host, port, ca } = options.target(index);
    const onread = {
      buffer: READ_BUFFER,
      callback: (bytes: number, buffer: Uint8Array) => this.#onRead(bytes, buffer),
    };
    const address = { host, port, onread };
    this.#socket = (ca === undefined ? connect(address) : connectTls({ ...address, ca })).setNoDelay();
    this.#socket.on('error', () => record(0, false));
    this.#socket.on('connect', () => this.#send());
  }

  #send(): void {
    if (this.stopped) return;
    this.#sentAt = performance.now();
    this.#socket.write(this.#options.request(this.#index));
  }

  /** Returns true to keep reading. */
  #onRead(length: number, buffer: Uint8Array): boolean {
    const chunk = Buffer.from(buffer.buffer, buffer.byteOffset, length);
    const bytes = this.#buffer === null ? chunk : Buffer.concat([this.#buffer, chunk]);
    if (!this.#onData(bytes)) this.#buffer = bytes === chunk ? Buffer.from(chunk) : bytes;
    return true;
  }

  /** Returns false if the response is incomplete. */
  #onData(bytes: Buffer): boolean {
    const headerEnd = bytes.indexOf(HEADER_END);
    if (headerEnd < 0) return false;
    let at = bytes.indexOf(LENGTH);
    if (at < 0) at = bytes.indexOf(LENGTH_LOWER);
    let length = 0;
    if (at >= 0 && at < headerEnd) {
      for (let i = at + LENGTH.length; bytes[i]! >= 48 && bytes[i]! <= 57; i++) length = length * 10 + bytes[i]! - 48;
    }
    if (bytes.length < headerEnd + 4 + length) return false;
    this.#buffer = null;
    const tookMs = performance.now() - this.#sentAt;
    this.#record(tookMs * 1000, bytes[9] === 50);
    const restMs = (this.#options.intervalMs ?? 0) - tookMs;
    if (restMs > 0) setTimeout(() => this.#send(), restMs);
    else this.#send();
    return true;
  }

  close(): void {
    this.stopped = true;
    this.#socket.destroy();
  }
}

/** Runs for `durationMs`, or until `over` resolves. */
export async function runLoad(options: LoadOptions, over?: Promise<unknown>): Promise<LoadResult> {
  const histogram: Histogram = build({
    lowestDiscernibleValue: 1,
    highestTrackableValue: 60_000_000,
    numberOfSignificantValueDigits: 3,
  });
  let measuring = false;
  let requests = 0;
  let errors = 0;
  const record = (latencyUs: number, ok: boolean): void => {
    if (!measuring) return;
    if (!ok) errors++;
    else {
      requests++;
      histogram.recordValue(Math.max(1, Math.round(latencyUs)));
    }
  };
  const connections = Array.from({ length: options.connections }, (_, i) => new Connection(options, i, record));
  await pause(options.warmupMs);
  measuring = true;
  const from = performance.now();
  await (over ?? pause(options.durationMs));
  measuring = false;
  const elapsedSeconds = (performance.now() - from) / 1000;
  for (const connection of connections) connection.close();
  return {
    requests,
    perSecond: Math.round(requests / elapsedSeconds),
    p50Ms: histogram.getValueAtPercentile(50) / 1000,
    p99Ms: histogram.getValueAtPercentile(99) / 1000,
    p999Ms: histogram.getValueAtPercentile(99.9) / 1000,
    maxMs: histogram.maxValue / 1000,
    errors,
  };
}

const pause = (ms: number): Promise<void> => new Promise((done) => setTimeout(done, ms));
