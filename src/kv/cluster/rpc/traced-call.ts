/**
 * Carries a trace across a call. A traced request is the body of a `Traced` request, so other frames stay unchanged and
 * relays need no support for it. The reply is that of the inner method.
 */
import * as z from 'zod';
import type { NodeId } from '../../../raft/index.js';
import type { Span, Tracer } from '../../api/tracing.js';
import { Method, pack, unpack } from './typed-rpc.js';

/** Below this feature level, peers may not know the `Traced` method. */
const TRACED_LEVEL = 1;
const NAMES = new Map<number, string>(Object.entries(Method).map(([name, id]) => [id, name]));

const envelopeSchema = z.object({
  method: z.int().refine((method) => method !== Method.Traced),
  headers: z.record(z.string(), z.string()),
  body: z.custom<Buffer>(Buffer.isBuffer),
});

export interface RpcTracing {
  readonly tracer?: Tracer | undefined;
  /** The cluster's feature level. */
  readonly level: () => number;
}

/** Starts the caller's span, and returns the request to send in place of the given one. */
export function wrapRequest({ level }: RpcTracing, parent: Span, to: NodeId, method: Method, body: Uint8Array) {
  const span = parent.child(`forward ${NAMES.get(method)}`, { 'quorate.peer': to }, 'client');
  if (level() < TRACED_LEVEL) return { span, method, body };
  return { span, method: Method.Traced, body: pack({ method, headers: span.headers(), body }) };
}

/** Returns the inner request and, if this node traces it, the handler's span. Returns null if it is malformed. */
export function unwrapRequest({ tracer }: RpcTracing, from: NodeId, envelope: Buffer) {
  const parsed = envelopeSchema.safeParse(unpack(envelope));
  if (!parsed.success) return null;
  const { method, headers, body } = parsed.data;
  return { method, body, span: tracer?.start(`serve ${NAMES.get(method)}`, { 'quorate.peer': from }, headers) };
}
