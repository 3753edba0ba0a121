/**
 * CORS headers and preflight responses (Fetch standard, section 3.2). Listed origins may call every route. Credentials
 * are never allowed, so `*` is a valid origin.
 */
import type { IncomingMessage } from 'node:http';
import { epochText, type HttpResponse } from './response.ts';

const EXPOSED = [
  'ETag',
  'Location',
  'Retry-After',
  'X-Quorate-Cluster',
  'X-Quorate-Epoch',
  'X-Quorate-Expires-In',
  'X-Quorate-Lease',
  'X-Quorate-Session',
  'X-Quorate-Shard',
  'X-Quorate-Version',
  'X-Request-Id',
].join(', ');
const ALLOWED_HEADERS = [
  'Authorization',
  'Content-Type',
  'Idempotency-Key',
  'If-Match',
  'If-None-Match',
  'Last-Event-ID',
  'traceparent',
  'tracestate',
  'X-Quorate-Cluster',
  'X-Quorate-No-Forward',
  'X-Quorate-Session',
  'X-Request-Id',
].join(', ');
const ALLOWED_METHODS = 'GET, HEAD, PUT, POST, DELETE';
/** Chromium caps it at two hours. */
const MAX_AGE_SECONDS = '7200';

export class CorsPolicy {
  readonly #any: boolean;
  readonly #origins: ReadonlySet<string>;

  constructor(origins: readonly string[]) {
    this.#any = origins.includes('*');
    this.#origins = new Set(origins);
  }

  allows(origin: string): boolean {
    return this.#any || this.#origins.has(origin);
  }

  /** Appends the CORS headers. `Vary` is set for disallowed origins too, so that caches keep them apart. */
  decorate(req: IncomingMessage, headers: string[]): void {
    if (!this.#any) headers.push('Vary', 'Origin');
    const { origin } = req.headers;
    if (origin === undefined || !this.allows(origin)) return;
    headers.push('Access-Control-Allow-Origin', this.#any ? '*' : origin, 'Access-Control-Expose-Headers', EXPOSED);
  }

  /** Returns the preflight response, or null unless `req` is a preflight from an allowed origin. */
  preflight(req: IncomingMessage, epoch: number): HttpResponse | null {
    if (req.method !== 'OPTIONS' || req.headers['access-control-request-method'] === undefined) return null;
    const { origin } = req.headers;
    if (origin === undefined || !this.allows(origin)) return null;
    const headers = [
      'Access-Control-Allow-Methods',
      ALLOWED_METHODS,
      'Access-Control-Allow-Headers',
      ALLOWED_HEADERS,
      'Access-Control-Max-Age',
      MAX_AGE_SECONDS,
      'X-Quorate-Epoch',
      epochText(epoch),
    ];
    return { status: 204, headers, body: '' };
  }
}
