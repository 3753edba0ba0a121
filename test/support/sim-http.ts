/**
 * Simulated HTTP between clients and nodes, with latency, loss and connection resets. Requests are handled by the
 * production API code, without sockets.
 */

import {
  type HttpRequest,
  type HttpResponse,
  type HttpSend,
  NotSent,
  QuorateClient,
} from '../../src/kv/client/index.ts';
import type { ClientClock } from '../../src/kv/client/system-ports.ts';
import type { ResponseStream } from '../../src/kv/server/http/server/response.ts';
import type { SeededRandom } from '../../src/seeded-random.ts';
import type { SimScheduler } from './clock.ts';
import { serveRequest } from './sim-api.ts';
import type { SimMachine } from './sim-machine.ts';

type HttpHost = Pick<SimMachine, 'node' | 'clock' | 'onCrash'>;

export interface HttpFaults {
  /** Probability that a request or a response is dropped. */
  loss: number;
  delayMinMs: number;
  delayMaxMs: number;
  /** Probability that a request arrives seconds late, possibly after its client has timed out. */
  late: number;
}

export interface SimClientOptions {
  readonly endpoints: readonly string[];
  readonly timeoutMs: number;
  readonly direct: boolean;
  /** Default: the root token. */
  readonly token?: string;
  readonly random: SeededRandom;
}

type SentListener = (request: HttpRequest, response: Promise<HttpResponse>) => void;

const MAX_LATENESS_MS = 9_000;

export const clientClock = (scheduler: SimScheduler): ClientClock => ({
  monotonicMs: () => scheduler.nowMs,
  wallMs: () => scheduler.nowMs,
  after: (delayMs, run) => scheduler.after(delayMs, run),
});

export class SimHttp {
  readonly #scheduler: SimScheduler;
  readonly #nodes: ReadonlyMap<string, HttpHost>;
  readonly #random: SeededRandom;
  readonly faults: HttpFaults = { loss: 0, delayMinMs: 0.05, delayMaxMs: 1, late: 0 };
  readonly #lateness: SeededRandom;
  #brokenUntilMs = 0;
  #onSent: SentListener = () => {};
  /** Responds at the address of a node that is down. Without a response, the connection is refused. */
  stranger: (host: string, request: HttpRequest) => HttpResponse | null = () => null;

  constructor(scheduler: SimScheduler, nodes: ReadonlyMap<string, HttpHost>, random: SeededRandom) {
    this.#scheduler = scheduler;
    this.#nodes = nodes;
    this.#random = random.fork('http');
    this.#lateness = random.fork('late http');
  }

  /** Creates a production client that uses this network. */
  client(options: SimClientOptions): QuorateClient {
    // A client rightly adopts the cluster at most of its endpoints, or the only one that responds at first. Strangers
    // therefore respond only to clients that have a majority elsewhere and have been served.
    let meetsStrangers = false;
    const send: HttpSend = (request) => {
      const response = this.#send(request, meetsStrangers);
      if (options.endpoints.length >= 3 && request.url.includes('/v1/'))
        response.then(
          ({ status }) => (meetsStrangers ||= status < 300),
          () => {},
        );
      return response;
    };
    return new QuorateClient({ ...options, send, clock: clientClock(this.#scheduler) });
  }

  /** Sets a listener for every request sent. */
  onSent(listener: SentListener): void {
    this.#onSent = listener;
  }

  readonly send: HttpSend = (request) => this.#send(request, false);

  #send(request: HttpRequest, meetsStrangers: boolean): Promise<HttpResponse> {
    const response = this.#carry(request, meetsStrangers);
    this.#onSent(request, response);
    return response;
  }

  #carry(request: HttpRequest, meetsStrangers: boolean): Promise<HttpResponse> {
    return new Promise((resolve, reject) => {
      let hasTimedOut = false;
      const timer = this.#scheduler.after(request.timeoutMs, () => {
        hasTimedOut = true;
        reject(new Error('timed out'));
      });
      // The node never learns that the client of a late request has gone, which is what makes such requests dangerous.
      const isClientGone = (): boolean => lateMs === 0 && (hasTimedOut || request.signal?.aborted === true);
      const settle = (act: () => void): void => {
        this.#scheduler.after(this.#delay(), () => {
          timer.cancel();
          act();
        });
      };
      const url = parseUrl(request.url);
      const lateMs = this.#lateness.chance(this.faults.late) ? this.#lateness.between(0, MAX_LATENESS_MS) : 0;
      this.#scheduler.after(this.#delay() + lateMs, () => {
        // Requests still delayed when the fault is switched off are dropped.
        if (lateMs > 0 && this.faults.late === 0) return;
        const sim = this.#nodes.get(url.hostname);
        const node = sim?.node ?? null;
        if (sim === undefined || node === null) {
          const response = meetsStrangers ? this.stranger(url.hostname, request) : null;
          settle(() => (response ? resolve(response) : reject(new NotSent(`${url.hostname} refuses connections`))));
          return;
        }
        if (this.#lost()) return;
        let gone = false;
        const offCrash = sim.onCrash(() => {
          gone = true;
          settle(() => reject(new Error('connection reset')));
        });
        sim.clock?.run(() => {
          serveRequest(node, { ...request, url: url.path, body: Buffer.from(request.body ?? ''), isClientGone }).then(
            ({ stream: source, ...head }) => {
              // A response computed during the event that killed the process is never sent.
              if (gone) return;
              offCrash();
              const response = source === undefined ? head : { ...head, stream: this.#stream(sim, source, request) };
              if (this.#scheduler.nowMs < this.#brokenUntilMs) settle(() => reject(new Error('connection reset')));
              else if (!this.#lost()) settle(() => resolve(response));
            },
            (error: unknown) => {
              if (!gone) settle(() => reject(error));
            },
          );
        });
      });
    });
  }

  /** Carries a streamed body chunk by chunk, at the pace of the reader. A lost chunk resets the connection. */
  #stream(host: HttpHost, source: ResponseStream, { signal }: HttpRequest): AsyncIterable<Uint8Array> {
    const { clock } = host;
    let open = true;
    let interrupt = (): void => {};
    const disconnect = (): void => {
      open = false;
      offCrash();
      this.#scheduler.after(this.#delay(), () => {
        clock?.run(() => source.close());
        interrupt();
      });
    };
    const offCrash = host.onCrash(disconnect);
    if (signal?.aborted) disconnect();
    signal?.addEventListener('abort', disconnect, { once: true });
    const next = () =>
      new Promise<IteratorResult<Uint8Array>>((resolve, reject) => {
        interrupt = () => reject(new Error('connection reset'));
        const deliver = (chunk: string | null): void => {
          if (!open || this.#lost()) return disconnect();
          const result = chunk === null ? ({ done: true, value: undefined } as const) : { value: Buffer.from(chunk) };
          this.#scheduler.after(this.#delay(), () => resolve(result));
        };
        if (open) clock?.run(() => void source.next().then(deliver));
        else interrupt();
      });
    return { [Symbol.asyncIterator]: () => ({ next }) };
  }

  /** For `forMs`, resets connections instead of delivering responses. */
  resetConnections(forMs: number): void {
    this.#brokenUntilMs = this.#scheduler.nowMs + forMs;
  }

  #delay(): number {
    return this.#random.between(this.faults.delayMinMs, this.faults.delayMaxMs);
  }

  #lost(): boolean {
    return this.#random.chance(this.faults.loss);
  }
}

interface ParsedUrl {
  readonly hostname: string;
  /** Includes the query string. */
  readonly path: string;
}

/** All nodes listen at port 80. */
function parseUrl(url: string): ParsedUrl {
  const [, hostname, path] = /^http:\/\/([^:/]+)(?::80)?(\/.*)$/s.exec(url) ?? [];
  if (hostname === undefined || path === undefined) throw new Error(`${url} is not the address of a simulated node`);
  return { hostname, path };
}
