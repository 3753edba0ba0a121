/**
 * Low-overhead HTTP load generator. It sends prebuilt requests on raw keep-alive sockets, one at a time per connection,
 * and parses only the status and length.
 */
import { connect, type Socket } from 'node:net';
import { setTimeout as sleep } from 'node:timers/promises';
import { connect as connectTls } from 'node:tls';
import { build } from 'hdr-histogram-js';
import { until } from '../../../src/kv/chaos/support/until.ts';

export interface LoadOptions {
  /** The connections are spread evenly over these URLs. */
  readonly endpoints: readonly string[];
  /** Enables TLS. */
  readonly ca?: string | undefined;
  readonly connections: number;
  /** Returns the next complete request, or null to end the connection. */
  readonly request: () => Buffer | null;
  /**
   * Total requests per second. Latency then counts from the time a request was due, as in wrk2, so that a stall is
   * charged to every request it delays. By default, each response triggers the next request.
   */
  readonly rate?: number | undefined;
}

export interface LoadResult {
  /** Number of successful requests. */
  readonly requests: number;
  readonly perSecond: number;
  readonly p50Ms: number;
  readonly p99Ms: number;
  readonly maxMs: number;
  /** Number of non-2xx responses and broken connections. */
  readonly errors: number;
}

type Recorder = (dueMs: number, ok: boolean) => void;

const HEADER_END = Buffer.from('\r\n\r\n');
const LENGTH = Buffer.from('ontent-Length: ');
const LENGTH_LOWER = Buffer.from('ontent-length: ');
export const WARMUP_MS = 500;
const DRAIN_MS = 300_000;

/** Shared by all connections, which parse synchronously. A buffer per read would dominate the cost. */
const READ_BUFFER = Buffer.alloc(64 * 1024);

/** @param line method and path */
export const httpRequest = (line: string, body = '', headers = ''): Buffer =>
  Buffer.from(
    `${line} HTTP/1.1\r\nHost: 127.0.0.1\r\n${headers}${body && `Content-Length: ${body.length}\r\n`}\r\n${body}`,
  );

function isComplete(response: Buffer): boolean {
  const headerEnd = response.indexOf(HEADER_END);
  if (headerEnd < 0) return false;
  let at = response.indexOf(LENGTH);
  if (at < 0) at = response.indexOf(LENGTH_LOWER);
  const length = at < 0 ? 0 : Number.parseInt(response.toString('latin1', at + LENGTH.length, headerEnd), 10);
  return response.length >= headerEnd + HEADER_END.length + length;
}

/** Collects the latencies of successful requests. */
export class Latencies {
  readonly #histogramUs = build();

  recordSince(startMs: number): void {
    this.#histogramUs.recordValue(Math.ceil((performance.now() - startMs) * 1000));
  }

  summary(durationMs: number, errors: number): LoadResult {
    const requests = this.#histogramUs.totalCount;
    const at = (percentile: number): number => this.#histogramUs.getValueAtPercentile(percentile) / 1000;
    return {
      requests,
      perSecond: (1000 * requests) / durationMs,
      p50Ms: at(50),
      p99Ms: at(99),
      maxMs: at(100),
      errors,
    };
  }
}

class Connection {
  readonly #socket: Socket;
  readonly #options: LoadOptions;
  readonly #record: Recorder;
  #partial: Buffer | null = null;
  #timer: NodeJS.Timeout | undefined;
  /** When the current request is or was due. Infinite once the connection has ended. */
  dueMs: number;
  broken = false;

  constructor(options: LoadOptions, index: number, startMs: number, record: Recorder) {
    const { endpoints, ca, rate } = options;
    this.#options = options;
    this.#record = record;
    this.dueMs = startMs + (rate ? (1000 * index) / rate : 0);
    const { hostname, port } = new URL(endpoints[index % endpoints.length]!);
    const onread = { buffer: READ_BUFFER, callback: (length: number) => this.#onRead(length) };
    const address = { host: hostname, port: Number(port), onread };
    this.#socket = (ca === undefined ? connect(address) : connectTls({ ...address, ca })).setNoDelay();
    const fail = (): void => {
      this.broken = true;
      this.close();
    };
    this.#socket.on('connect', this.#sendWhenDue).on('error', fail).on('end', fail);
  }

  readonly #sendWhenDue = (): void => {
    const waitMs = this.dueMs - performance.now();
    if (waitMs > 0) {
      this.#timer = setTimeout(this.#sendWhenDue, Math.ceil(waitMs));
      return;
    }
    const request = this.#options.request();
    if (request === null) this.close();
    else this.#socket.write(request);
  };

  /** Returns true to keep reading. */
  #onRead(length: number): boolean {
    const chunk = READ_BUFFER.subarray(0, length);
    const response = this.#partial === null ? chunk : Buffer.concat([this.#partial, chunk]);
    this.#partial = isComplete(response) ? null : Buffer.from(response);
    if (this.#partial !== null) return true;
    this.#record(this.dueMs, response['HTTP/1.1 '.length] === '2'.charCodeAt(0));
    const { rate, connections } = this.#options;
    this.dueMs = rate ? this.dueMs + (1000 * connections) / rate : performance.now();
    this.#sendWhenDue();
    return true;
  }

  close(): void {
    this.dueMs = Infinity;
    clearTimeout(this.#timer);
    this.#socket.destroy();
  }
}

/** A running load, of which any periods can be measured. */
export class Load {
  readonly #connections: Connection[];
  readonly #recorders = new Set<Recorder>();
  #failed = 0;

  constructor(options: LoadOptions) {
    const startMs = performance.now();
    const record: Recorder = (dueMs, ok) => {
      if (!ok) this.#failed++;
      for (const recorder of this.#recorders) recorder(dueMs, ok);
    };
    this.#connections = Array.from(
      { length: options.connections },
      (_, i) => new Connection(options, i, startMs, record),
    );
  }

  /** Failures since the start, whether in a measured period or not. */
  get errors(): number {
    return this.#failed + this.#broken;
  }

  get #broken(): number {
    return this.#connections.filter(({ broken }) => broken).length;
  }

  /** Calls `recorder` on every response from now on. */
  onResponse(recorder: Recorder): void {
    this.#recorders.add(recorder);
  }

  /** Measures the requests that are due from now until `period` resolves, however late their responses arrive. */
  async measure(period: Promise<unknown>): Promise<LoadResult> {
    const latencies = new Latencies();
    const fromMs = performance.now();
    let toMs = Infinity;
    let failed = 0;
    const recorder: Recorder = (dueMs, ok) => {
      if (dueMs < fromMs || dueMs >= toMs) return;
      if (ok) latencies.recordSince(dueMs);
      else failed++;
    };
    this.#recorders.add(recorder);
    await period;
    toMs = performance.now();
    await this.drained(toMs, DRAIN_MS);
    this.#recorders.delete(recorder);
    return latencies.summary(toMs - fromMs, failed + this.#broken);
  }

  /** Waits for the responses to all requests due before `timeMs`. By default, until the requests run out. */
  async drained(timeMs = Infinity, timeoutMs = Infinity): Promise<void> {
    await until('the last responses', timeoutMs, async () => this.#connections.every(({ dueMs }) => dueMs >= timeMs));
  }

  close(): void {
    for (const connection of this.#connections) connection.close();
  }
}

/** Runs the load for as long as `work` takes. */
export async function withLoad<T>(options: LoadOptions, work: (load: Load) => Promise<T>): Promise<T> {
  const load = new Load(options);
  return work(load).finally(() => load.close());
}

/** Measures a load after a warm-up. Errors during the warm-up count too. */
export const runLoad = (options: LoadOptions, durationMs: number, warmupMs = WARMUP_MS): Promise<LoadResult> =>
  withLoad(options, async (load) => {
    await sleep(warmupMs);
    return { ...(await load.measure(sleep(durationMs))), errors: load.errors };
  });
