/** Serves the data routes without sockets, for the simulator's clients. */
import { ANONYMOUS, type Caller } from '../../src/kv/api/auth/access.ts';
import type { KvService } from '../../src/kv/api/index.ts';
import { accept, bodyBytesMax, bodyTooLarge, dispatch, resourceOf } from '../../src/kv/server/http/data/dispatch.ts';
import {
  EMPTY_BODY,
  type HttpResponse,
  headersRecord,
  noSuchPath,
  type ResponseStream,
  rejectionResponse,
} from '../../src/kv/server/http/server/response.ts';

/** May do everything, and is not audited. */
export const TRUSTED_CALLER: Caller = {
  principal: ANONYMOUS,
  idempotencyScope: '',
  check: () => null,
  keepChecking: () => () => {},
  audit() {},
  auditRejection() {},
  address: undefined,
  auditWrite() {},
};

export interface Exchange {
  readonly method: string;
  /** The path and query, as in the request line. */
  readonly url: string;
  /** Names in any case. */
  readonly headers: Readonly<Record<string, string | undefined>>;
  readonly body: Buffer;
  /** Default: one that may do everything. */
  readonly caller?: Caller;
  /** True once the client has closed its connection. */
  readonly isClientGone?: () => boolean;
}

export interface ExchangeResponse {
  readonly status: number;
  /** Names in lower case. */
  readonly headers: Record<string, string>;
  readonly body: Buffer;
  /** If present, the caller must close it. */
  readonly stream: ResponseStream | undefined;
}

/** Handles a request. Rejects only if the service throws. */
export function handleApi(
  kv: KvService,
  exchange: Exchange,
  limits = { valueBytes: 1_048_576 },
): Promise<ExchangeResponse> {
  const { method, url, headers, body, caller = TRUSTED_CALLER } = exchange;
  return new Promise((resolve, reject) => {
    const respond = (response: HttpResponse): void => resolve(exchangeResponse(method, response));
    const resource = resourceOf(url);
    if (resource === undefined) return respond(noSuchPath(url, kv.epoch()));
    const request = accept(kv, caller, resource, method, url, lowerCaseNames(headers), limits.valueBytes);
    if (!request.ok) return respond(rejectionResponse(request, kv.epoch()));
    const maxBytes = bodyBytesMax(request);
    if (body.length > maxBytes) return respond(rejectionResponse(bodyTooLarge(request, maxBytes), kv.epoch()));
    dispatch(kv, request, body, respond, exchange.isClientGone)?.catch(reject);
  });
}

function lowerCaseNames(headers: Exchange['headers']): Record<string, string | undefined> {
  const lower: Record<string, string | undefined> = {};
  for (const [name, value] of Object.entries(headers)) lower[name.toLowerCase()] = value;
  return lower;
}

export function exchangeResponse(method: string, response: HttpResponse): ExchangeResponse {
  const body = typeof response.body === 'string' ? Buffer.from(response.body) : response.body;
  const { status, stream } = response;
  return { status, stream, headers: headersRecord(response), body: method === 'HEAD' ? EMPTY_BODY : body };
}
