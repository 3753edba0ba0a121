/** Gives API requests a server span, following the OpenTelemetry conventions except for the URL, which holds keys. */
import type { IncomingMessage, ServerResponse } from 'node:http';
import type { Span, Tracer } from '../../../api/telemetry/tracing.ts';

const TRACEPARENT = /^[\da-f]{2}-([\da-f]{32})-[\da-f]{16}-[\da-f]{2}/;

interface TracedRequest extends IncomingMessage {
  span?: Span;
  /** Set by Express once it has matched a route. */
  route?: { readonly path: string };
}

/**
 * Starts a span that ends with the response, if the request is sampled.
 * @param dataRoute the path template, unless Express serves the request
 */
export function traceRequest(tracer: Tracer, req: TracedRequest, res: ServerResponse, dataRoute?: string): void {
  const { method = 'HTTP', socket, headers } = req;
  const span = tracer.start(method, { 'http.request.method': method, 'client.address': socket.remoteAddress }, headers);
  if (span === undefined) return;
  req.span = span;
  res.once('close', () => {
    const route = dataRoute ?? req.route?.path.replace(/:(\w+)/g, '{$1}');
    if (route !== undefined) span.rename(`${method} ${route}`);
    if (!res.headersSent) return span.end({ 'http.route': route, 'error.type': 'client_disconnected' });
    const status = res.statusCode;
    const error = status >= 500 ? String(status) : undefined;
    span.end({ 'http.route': route, 'http.response.status_code': status, 'error.type': error });
  });
}

export const spanOf = (req: TracedRequest): Span | undefined => req.span;

/** Returns the trace id for log lines: the span's, or else the one in the client's `traceparent`. */
export const traceIdOf = (req: TracedRequest): string | undefined =>
  req.span?.traceId ?? TRACEPARENT.exec(String(req.headers['traceparent']))?.[1];
