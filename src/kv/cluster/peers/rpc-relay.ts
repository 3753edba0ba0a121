/**
 * Relays RPCs through a third node when the direct link is broken. A link can stay broken for hours while every Raft
 * group remains healthy, so no election would restore access to the leader. Heartbeats report who can reach whom.
 */

import * as z from 'zod';
import type { NodeId, ReplicaHost } from '../../../raft/index.js';
import { MAX_REQUEST_AGE_MS } from '../rpc/deadline.js';
import type { CallResult, Rpc } from '../rpc/rpc.js';
import { defineMethod, Method } from '../rpc/typed-rpc.js';
import type { NodeLiveness } from './node-liveness.js';

/** Heartbeats test the direct link, and relaying is limited to one hop to prevent loops. */
const NEVER_RELAYED: readonly Method[] = [Method.Hello, Method.Relay];

interface RelayRequest {
  readonly to: NodeId;
  readonly method: Method;
  readonly body: Uint8Array;
  readonly timeoutMs: number;
}

const requestSchema: z.ZodType<RelayRequest> = z.object({
  to: z.string(),
  method: z.literal(Object.values(Method).filter((method) => !NEVER_RELAYED.includes(method))),
  body: z.instanceof(Uint8Array),
  timeoutMs: z.number().positive(),
});
/** The outcome of the second hop. */
const responseSchema = z.discriminatedUnion('kind', [
  z.object({ kind: z.literal('reply'), body: z.custom<Uint8Array>((body) => body instanceof Uint8Array) }),
  z.object({ kind: z.literal('unsent') }),
  z.object({ kind: z.literal('lost') }),
  z.object({ kind: z.literal('error'), message: z.string() }),
]);

const relayMethod = defineMethod(Method.Relay, requestSchema, responseSchema);

interface RpcRelayOptions {
  readonly host: Pick<ReplicaHost, 'maxMessageAgeMs'>;
  readonly rpc: Rpc;
  readonly liveness: Pick<NodeLiveness, 'relaysTo'>;
}

/** Routes requests for unreachable nodes through their relays, round-robin, and relays for other nodes. */
export function installRpcRelay({ host, rpc, liveness }: RpcRelayOptions): void {
  let nextRelay = 0;
  const relay = async (via: NodeId, request: RelayRequest): Promise<CallResult> => {
    const result = await rpc.request(via, relayMethod, request, request.timeoutMs);
    if (result.kind !== 'reply') return result;
    const { value } = result;
    return value.kind === 'reply' ? { kind: 'reply', body: Buffer.from(value.body) } : value;
  };
  rpc.setRelay((to, method, body, timeoutMs) => {
    if (NEVER_RELAYED.includes(method)) return null;
    const relays = liveness.relaysTo(to);
    return relays.length === 0 ? null : relay(relays[nextRelay++ % relays.length]!, { to, method, body, timeoutMs });
  });
  rpc.serve(
    relayMethod,
    // After a long process pause the request may have been retried elsewhere, and its idempotency record may have
    // expired.
    async ({ to, method, body, timeoutMs }) =>
      host.maxMessageAgeMs() > MAX_REQUEST_AGE_MS
        ? ({ kind: 'unsent' } as const)
        : rpc.callDirect(to, method, body, timeoutMs),
  );
}
