/**
 * The tracing port. Work that is not traced has no span, so it pays only for a check against undefined.
 *
 * Spans are passed explicitly. An ambient context would be wrong here: one timer retries all requests, and one log
 * write completes many.
 */

/** Must never hold keys, values or tokens. Undefined values are omitted. */
export type SpanAttributes = Readonly<Record<string, string | number | undefined>>;

/** A span's identity, as the headers of W3C Trace Context. */
export type TraceHeaders = Readonly<Record<string, string | string[] | undefined>>;

export interface Span {
  readonly traceId: string;
  headers(): TraceHeaders;
  /** @param kind `client` for a call to another node */
  child(name: string, attributes?: SpanAttributes, kind?: 'client'): Span;
  rename(name: string): void;
  /** The attribute `error.type` marks the span as failed. */
  end(attributes?: SpanAttributes): void;
  /** Ends the span when `work` settles, and records the `kind` of its result, if any, as the outcome. */
  endWith(work: Promise<unknown>): void;
}

export interface Tracer {
  /**
   * Starts a span without a parent on this node. Returns undefined if it is not sampled.
   * @param request the headers of the request that the span serves, which may name a remote parent
   */
  start(name: string, attributes: SpanAttributes, request?: TraceHeaders): Span | undefined;
}

/** Runs `work` and then ends the span, if there is one. Returns the work's own promise, so timing is unaffected. */
export function inSpan<T>(span: Span | undefined, work: (span: Span | undefined) => Promise<T>): Promise<T> {
  const result = work(span);
  span?.endWith(result);
  return result;
}
