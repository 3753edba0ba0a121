/**
 * Carries a trace across a call. A traced request is the body of a `Traced` request, so other frames stay unchanged and
 * relays need no support for it. The reply is that of the inner method.
 */
import * as z from 'zod';
import type { NodeId } from '../../../raft/index.ts';
import type { Span, Tracer } from '../../api/telemetry/tracing.ts';
import { Method, pack, unpack } from './typed-rpc.ts';

const NAMES = new Map<number, string>(Object.entries(Method).map(([name, id]) => [id, name]));

const envelopeSchema = z.object({
  method: z.int().refine((method) => method !== Method.Traced),
  headers: z.record(z.string(), z.string()),
  body: z.custom<Buffer>(Buffer.isBuffer),
});

/** Starts the caller's span, and returns the request to send in place of the given one. */
export function wrapRequest(parent: Span, to: NodeId, method: Method, body: Uint8Array) {
  const span = parent.child(`forward ${NAMES.get(method)}`, { 'quorate.peer': to }, 'client');
  return { span, method: Method.Traced, body: pack({ method, headers: span.headers(), body }) };
}

/** Returns the inner request and, if this node traces it, the handler's span. Returns null if it is malformed. */
export function unwrapRequest(tracer: Tracer | undefined, from: NodeId, envelope: Buffer) {
  const parsed = envelopeSchema.safeParse(unpack(envelope));
  if (!parsed.success) return null;
  const { method, headers, body } = parsed.data;
  return { method, body, span: tracer?.start(`serve ${NAMES.get(method)}`, { 'quorate.peer': from }, headers) };
}
