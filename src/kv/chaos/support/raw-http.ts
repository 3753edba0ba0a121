/** A minimal HTTP client without retries. Unlike `fetch`, it sends paths without normalizing or re-encoding them. */
import { Agent, request as httpRequest, type IncomingHttpHeaders } from 'node:http';
import { Agent as HttpsAgent } from 'node:https';
import { createSecureContext } from 'node:tls';

export interface RawResponse {
  readonly status: number;
  readonly headers: IncomingHttpHeaders;
  readonly body: Buffer;
}

export interface RawRequest {
  readonly method?: string;
  readonly headers?: Readonly<Record<string, string>>;
  /** Omits the token given to `setAccess`. */
  readonly anonymous?: boolean;
  readonly body?: string | Uint8Array;
  /** Socket inactivity timeout. Default: 15 s, which exceeds the server's default request timeout. */
  readonly timeoutMs?: number;
  /** A connection pool to use instead of the shared one. */
  readonly agent?: Agent | undefined;
}

/** A request got no response. If `sent` is false, the connection failed and the request had no effect. */
export class NoResponseError extends Error {
  override readonly name = 'NoResponseError';
  readonly code: string;
  readonly sent: boolean;

  constructor(cause: NodeJS.ErrnoException) {
    super(`no response: ${cause.code ?? cause.message}`, { cause });
    this.code = cause.code ?? cause.message;
    this.sent = cause.syscall !== 'connect';
  }
}

const agent = new Agent({ keepAlive: true, maxSockets: Number.POSITIVE_INFINITY });

/** The client options for a secure cluster. */
export interface Access {
  readonly ca: string;
  readonly token: string;
}

type ClientAccess = { readonly [Name in keyof Access]?: string | undefined };

const secureNodes = new Map<string, { readonly agent: Agent; readonly access: ClientAccess }>();

/** Makes `rawRequest` trust the CA for `base`, and send the token unless a request has its own or is `anonymous`. */
export function setAccess(base: string, { ca, token }: ClientAccess): void {
  // Given `ca` itself, an agent would parse it for every connection.
  const trust = ca === undefined ? {} : { secureContext: createSecureContext({ ca }) };
  const own = base.startsWith('https:') ? new HttpsAgent({ keepAlive: true, ...trust }) : agent;
  secureNodes.set(base, { agent: own, access: { ca, token } });
}

/** Returns the client options that `setAccess` recorded for `base`. */
export const accessOf = (base: string): ClientAccess => secureNodes.get(base)?.access ?? {};

/** Sends one request for `target` (path and query) to `base` (`http://host:port`). Throws `NoResponseError`. */
export function rawRequest(base: string, target: string, options: RawRequest = {}): Promise<RawResponse> {
  const { method = 'GET', headers = {}, body, timeoutMs = 15_000 } = options;
  const { protocol, hostname, port } = new URL(base);
  const secure = secureNodes.get(base);
  const bearer = secure?.access.token && !options.anonymous ? { Authorization: `Bearer ${secure.access.token}` } : {};
  return new Promise((resolve, reject) => {
    const length = body === undefined ? {} : { 'Content-Length': String(Buffer.byteLength(body)) };
    const request = httpRequest({
      agent: options.agent ?? secure?.agent ?? agent,
      protocol,
      // A URL has an IPv6 address in brackets.
      hostname: hostname.replace(/^\[|\]$/g, ''),
      port,
      method,
      path: target,
      headers: { ...length, ...bearer, ...headers },
    });
    const fail = (error: NodeJS.ErrnoException): void => reject(new NoResponseError(error));
    request.setTimeout(timeoutMs, () =>
      request.destroy(Object.assign(new Error(`timed out after ${timeoutMs} ms`), { code: 'ETIMEDOUT' })),
    );
    request.once('error', fail);
    request.once('response', (response) => {
      const chunks: Buffer[] = [];
      response.on('data', (chunk: Buffer) => chunks.push(chunk));
      response.once('error', fail);
      response.once('end', () =>
        resolve({ status: response.statusCode ?? 0, headers: response.headers, body: Buffer.concat(chunks) }),
      );
    });
    request.end(body);
  });
}

export const jsonOf = <T = Record<string, unknown>>(response: RawResponse): T =>
  JSON.parse(response.body.toString('utf8')) as T;

/** Returns the URL path of an arbitrary binary key. */
export const keyPath = (key: string | Uint8Array): string =>
  `/v1/kv/${Buffer.from(key).toString('base64url')}?enc=b64url`;

/** Returns the error code of a problem+json response, or null for any other response. */
export const codeOf = (response: RawResponse): string | null =>
  (response.headers['content-type'] ?? '').startsWith('application/problem+json')
    ? (jsonOf<{ code: string }>(response).code ?? null)
    : null;
