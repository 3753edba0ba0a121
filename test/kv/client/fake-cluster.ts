/** A client with scripted responses and a clock that jumps to the next timer. */

import type { QuorateClientOptions } from '../../../src/kv/client/index.ts';
import { type HttpRequest, type HttpResponse, type HttpSend, QuorateClient } from '../../../src/kv/client/index.ts';

export class JumpingClock {
  nowMs = 0;
  /** Total host suspend time, which advances only the wall clock. */
  suspendedMs = 0;
  /** A process pause to inject before the next timer fires. */
  pauseMs = 0;

  monotonicMs(): number {
    return this.nowMs;
  }

  wallMs(): number {
    return this.nowMs + this.suspendedMs;
  }

  after(delayMs: number, run: () => void) {
    const dueMs = this.nowMs + delayMs;
    const handle = setImmediate(() => {
      this.nowMs = Math.max(this.nowMs, dueMs) + this.pauseMs;
      this.pauseMs = 0;
      run();
    });
    return { cancel: () => clearImmediate(handle) };
  }
}

/** A linear congruential generator. */
function seededRandom(seed: number) {
  let state = seed >>> 0;
  return {
    next() {
      state = (Math.imul(state, 1_664_525) + 1_013_904_223) >>> 0;
      return state / 0x1_0000_0000;
    },
  };
}

export type Reply = HttpResponse | Error | { readonly hang: true };

export function json(status: number, body: unknown, headers: Record<string, string> = {}): HttpResponse {
  return {
    status,
    headers: { 'content-type': 'application/json', 'x-quorate-epoch': '1', ...headers },
    body: Buffer.from(JSON.stringify(body)),
  };
}

export function problem(status: number, code: string, extra: object = {}, headers: Record<string, string> = {}) {
  return json(status, { status, code, title: code, detail: `detail of ${code}`, retryable: false, ...extra }, headers);
}

export const stored = () =>
  json(201, { key: 'k', key_encoding: 'utf8', revision: '7', version: 1, shard: 's1' }, { etag: '"7"' });

export const raw = (value: string) => ({
  status: 200,
  headers: { 'content-type': 'text/plain', etag: '"7"', 'x-quorate-version': '1', 'x-quorate-shard': 's1' },
  body: Buffer.from(value),
});

export interface Fixture {
  readonly client: QuorateClient;
  readonly clock: JumpingClock;
  /** Every request except probes, in order. */
  readonly sent: HttpRequest[];
  /** Key requests only. */
  readonly calls: () => HttpRequest[];
}

/** `respond` scripts each response. An Error rejects immediately, `hang` at the attempt's deadline. */
export function fixture(
  respond: (request: HttpRequest, index: number) => Reply,
  options: Partial<QuorateClientOptions> = {},
): Fixture {
  const clock = new JumpingClock();
  const sent: HttpRequest[] = [];
  const send: HttpSend = async (request) => {
    // Probes are not scripted: every address is a node of the same cluster.
    if (request.url.endsWith('/livez')) return json(200, {}, { 'x-quorate-cluster': 'c' });
    sent.push(request);
    const reply = respond(request, sent.length - 1);
    if (reply instanceof Error) throw reply;
    if ('hang' in reply) {
      clock.nowMs += request.timeoutMs;
      throw new Error(`no response within ${request.timeoutMs} ms`);
    }
    return reply;
  };
  const client = new QuorateClient({
    endpoints: ['http://a:1', 'http://b:2', 'http://c:3'],
    send,
    clock,
    random: seededRandom(1),
    direct: false,
    ...options,
  });
  return { client, clock, sent, calls: () => sent.filter((request) => request.url.includes('/v1/kv')) };
}
