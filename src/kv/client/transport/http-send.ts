/** The client's network interface. Implemented with axios in production, and by the simulator in tests. */

/** Above the largest response of a node: 20 MiB of values, which JSON can enlarge 2.5 times, and 1,000 keys. */
export const MAX_RESPONSE_BYTES = 80 * 1024 * 1024;

export interface HttpRequest {
  readonly method: 'GET' | 'PUT' | 'POST' | 'DELETE';
  /** Absolute and already encoded. */
  readonly url: string;
  readonly headers: Readonly<Record<string, string>>;
  readonly body?: Uint8Array | undefined;
  /** Deadline for the whole request, or with `stream` for the response headers. */
  readonly timeoutMs: number;
  /** Reject with `NotSent` if there is no connection after this long. Default: `timeoutMs`. */
  readonly connectMs?: number;
  /** Cancels the request, and closes its stream. */
  readonly signal?: AbortSignal | undefined;
  /** Deliver the body of a 200 response as `stream`. The caller aborts `signal` when it is done. */
  readonly stream?: boolean | undefined;
  /** The node holds the request for a while, so it must not occupy a connection that other requests wait for. */
  readonly longPoll?: boolean | undefined;
  /** The worker of the node that should get the request. Any other forwards it, so a transport may ignore this. */
  readonly worker?: number | undefined;
}

export interface HttpResponse {
  readonly status: number;
  /** Names are lower case. */
  readonly headers: Readonly<Record<string, string | undefined>>;
  readonly body: Buffer;
  /** Replaces `body` if a stream was requested and the status is 200. */
  readonly stream?: AsyncIterable<Uint8Array>;
}

/**
 * Resolves for every HTTP status. Rejects with `NotSent` if the request was definitely not sent, and with any other
 * error if it may have arrived.
 */
export type HttpSend = (request: HttpRequest) => Promise<HttpResponse>;

/** No connection was established, so the request was not applied. */
export class NotSent extends Error {
  override readonly name: string = 'NotSent';
}

/** The server's certificate is not trusted, or the server does not use TLS. A retry there would fail the same way. */
export class TlsFailure extends NotSent {
  override readonly name = 'TlsFailure';
}
