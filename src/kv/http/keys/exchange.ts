/**
 * Runs key and list requests independently of sockets. The listener and the simulator's clients share this code.
 */

import type { KvOutcome, KvService } from '../../api/index.js';
import {
  EMPTY_BODY,
  type HttpResponse,
  headersRecord,
  problemResponse,
  type Rejection,
  rejectionResponse,
} from '../server/response.js';
import { type ListHead, parseListHead } from './list-request.js';
import { renderListOutcome } from './list-response.js';
import { parseKvHead, renderKvOutcome } from './operations.js';
import { KV_PATH, type KvHead, valueTooLarge } from './request.js';

interface Exchange {
  readonly method: string;
  /** The path and query, as in the request line. */
  readonly url: string;
  /** Names in any case. */
  readonly headers: Readonly<Record<string, string | undefined>>;
  readonly body: Buffer;
}

export interface ExchangeResponse {
  readonly status: number;
  /** Names in lower case. */
  readonly headers: Record<string, string>;
  readonly body: Buffer;
}

interface ExchangeOptions {
  readonly valueBytes: number;
}

type TargetKind = 'key' | 'list' | 'other';

export function targetKind(target: string): TargetKind {
  if (!target.startsWith('/v1/kv')) return 'other';
  if (target.length === 6) return 'list';
  const code = target.charCodeAt(6);
  if (code === 0x2f) return 'key';
  return code === 0x3f ? 'list' : 'other';
}

/** Executes a parsed request. Calls `done` exactly once, possibly synchronously. */
export function runKv(kv: KvService, head: KvHead, body: Buffer, done: (response: HttpResponse) => void): void {
  const request = head.operation.request(head, body);
  if ('error' in request) return done(rejectionResponse(request, kv.epoch()));
  kv.execute(request, head.context, (outcome: KvOutcome) => {
    done(renderKvOutcome(head, outcome, kv.epoch()));
  });
}

export async function runList(kv: KvService, head: ListHead): Promise<HttpResponse> {
  const outcome =
    head.request === null
      ? ({ kind: 'page', items: [], next: null } as const)
      : await kv.list(head.request, head.context);
  return renderListOutcome(head, outcome, kv.epoch());
}

/** Handles a request to `/v1/kv/{key}`. */
export function handleKv(
  kv: KvService,
  exchange: Exchange,
  done: (response: ExchangeResponse) => void,
  options: ExchangeOptions = { valueBytes: 1_048_576 },
): void {
  const finish = (response: HttpResponse): void => done(exchangeResponse(exchange.method, response));
  if (!exchange.url.startsWith(KV_PATH)) {
    finish(noSuchPath(kv, exchange.url));
    return;
  }
  const head = parseKvHead(exchange.method, exchange.url, lowerCaseNames(exchange.headers));
  if (!head.ok) {
    finish(rejectionResponse(head, kv.epoch()));
  } else if (head.operation.hasBody && exchange.body.length > options.valueBytes) {
    finish(rejectionResponse(valueTooLarge(options.valueBytes), kv.epoch()));
  } else {
    runKv(kv, head, head.operation.hasBody ? exchange.body : EMPTY_BODY, finish);
  }
}

/** Handles a key or list request. Rejects only if `KvService.list` does. */
export function handleApi(
  kv: KvService,
  exchange: Exchange,
  options: ExchangeOptions = { valueBytes: 1_048_576 },
): Promise<ExchangeResponse> {
  if (targetKind(exchange.url) !== 'list') {
    return new Promise((resolve) => handleKv(kv, exchange, resolve, options));
  }
  const head: ListHead | Rejection = parseListHead(exchange.method, exchange.url, lowerCaseNames(exchange.headers));
  const response = head.ok ? runList(kv, head) : Promise.resolve(rejectionResponse(head, kv.epoch()));
  return response.then((resolved) => exchangeResponse(exchange.method, resolved));
}

export function noSuchPath(kv: KvService, target: string): HttpResponse {
  const path = target.split('?', 1)[0]!;
  return problemResponse({ code: 'not_found', detail: `no such path: ${path.slice(0, 200)}` }, kv.epoch());
}

function lowerCaseNames(headers: Exchange['headers']): Record<string, string | undefined> {
  const lower: Record<string, string | undefined> = {};
  for (const [name, value] of Object.entries(headers)) lower[name.toLowerCase()] = value;
  return lower;
}

function exchangeResponse(method: string, response: HttpResponse): ExchangeResponse {
  const body = typeof response.body === 'string' ? Buffer.from(response.body) : response.body;
  return { status: response.status, headers: headersRecord(response), body: method === 'HEAD' ? EMPTY_BODY : body };
}
