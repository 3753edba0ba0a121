/**
 * Relays RPCs through a third node when the direct link is broken. A link can stay broken for hours while every Raft
 * group remains healthy, so no election would restore access to the leader. Heartbeats report who can reach whom.
 *
 * Heartbeats take seconds to show a link that drops packets. When replies are overdue, the peer is therefore pinged
 * directly and through other nodes. A busy or dead peer is equally late on every path, which is no reason to relay.
 */

import * as z from 'zod';
import type { Clock, NodeId, ReplicaHost } from '../../../raft/index.ts';
import { MAX_REQUEST_AGE_MS } from '../rpc/deadline.ts';
import type { CallResult, Rpc } from '../rpc/rpc.ts';
import { defineMethod, Method } from '../rpc/typed-rpc.ts';
import { delay } from '../rpc/waiting.ts';
import type { NodeLiveness } from './node-liveness.ts';

/** Heartbeats test the direct link, and relaying is limited to one hop to prevent loops. */
const NEVER_RELAYED: readonly Method[] = [Method.Hello, Method.Relay];
const PING_TIMEOUT_MS = 2_000;
/** More than one, in case a relay has lost its link to the peer too. */
const MAX_PING_RELAYS = 3;
/** The direct ping may take twice as long as a relayed one, plus this. */
const PING_GRACE_MS = 200;
const EMPTY = Buffer.alloc(0);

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
  readonly clock: Clock;
  readonly host: Pick<ReplicaHost, 'maxMessageAgeMs' | 'groups' | 'get'>;
  readonly rpc: Rpc;
  readonly liveness: Pick<NodeLiveness, 'relaysTo' | 'peersReaching' | 'markLinkBroken'>;
}

/** Resolves to true at the first reply, or to false once all calls have failed. */
const anyReply = (calls: readonly Promise<CallResult>[]): Promise<boolean> =>
  Promise.any(calls.map(async (call) => (await call).kind === 'reply' || Promise.reject())).catch(() => false);

/** Routes requests for unreachable nodes through their relays, round-robin, and relays for other nodes. */
export function installRpcRelay({ clock, host, rpc, liveness }: RpcRelayOptions): void {
  let nextRelay = 0;
  const relay = async (via: NodeId, request: RelayRequest): Promise<CallResult> => {
    const result = await rpc.request(via, relayMethod, request, request.timeoutMs);
    if (result.kind !== 'reply') return result;
    const { value } = result;
    return value.kind === 'reply' ? { kind: 'reply', body: Buffer.from(value.body) } : value;
  };
  const isBroken = async (to: NodeId): Promise<boolean> => {
    const relays = liveness.peersReaching(to).slice(0, MAX_PING_RELAYS);
    if (relays.length === 0) return false;
    const startMs = clock.monotonicMs();
    let hasReplied = false;
    void rpc.callDirect(to, Method.Ping, EMPTY, 3 * PING_TIMEOUT_MS).then(({ kind }) => {
      hasReplied = kind === 'reply';
    });
    const pings = relays.map((via) => relay(via, { to, method: Method.Ping, body: EMPTY, timeoutMs: PING_TIMEOUT_MS }));
    if (!(await anyReply(pings))) return false;
    await delay(clock, clock.monotonicMs() - startMs + PING_GRACE_MS);
    // After a pause of this process, timers run before the reply that has arrived meanwhile is read.
    await new Promise<void>((resolve) => clock.soon(resolve));
    return !hasReplied;
  };
  const testing = new Set<NodeId>();
  const onStall = async (peer: NodeId): Promise<void> => {
    if (liveness.relaysTo(peer).length === 0 && !testing.has(peer)) {
      testing.add(peer);
      if (await isBroken(peer)) {
        liveness.markLinkBroken(peer);
        for (const group of host.groups()) host.get(group)?.linkBroken(peer);
      }
      testing.delete(peer);
    }
    if (liveness.relaysTo(peer).length > 0 && host.maxMessageAgeMs() <= MAX_REQUEST_AGE_MS) rpc.resendCallsTo(peer);
  };
  rpc.handle(Method.Ping, (_from, _body, reply) => reply(EMPTY));
  rpc.setRelay((to, method, body, timeoutMs) => {
    if (NEVER_RELAYED.includes(method)) return null;
    const relays = liveness.relaysTo(to);
    return relays.length === 0 ? null : relay(relays[nextRelay++ % relays.length]!, { to, method, body, timeoutMs });
  }, onStall);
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
