/**
 * The way to a node that this one does not reach although others do: one of them passes the question on, and brings the answer back. A line
 * may be broken for hours, in one direction or in both, while all groups are healthy: their leaders stay where they are, and whoever cannot
 * ask them would wait for as long. Who reaches whom nodes tell each other every second, so that nobody is asked in vain where a node is down.
 */

import * as z from 'zod';
import type { NodeId, ReplicaHost } from '../../raft/index.js';
import { MAX_REQUEST_AGE_MS } from '../rpc/deadline.js';
import type { CallResult, Rpc } from '../rpc/rpc.js';
import { defineMethod, Method } from '../rpc/typed-rpc.js';
import type { NodeLiveness } from './node-liveness.js';

/** Hellos find out which lines work. */
const NOT_PASSED_ON: readonly Method[] = [Method.Hello, Method.Relay];

interface Question {
  readonly to: NodeId;
  readonly method: Method;
  readonly body: Uint8Array;
  readonly timeout_ms: number;
}

const requestSchema: z.ZodType<Question> = z.object({
  to: z.string(),
  method: z.literal(Object.values(Method).filter((method) => !NOT_PASSED_ON.includes(method))),
  body: z.instanceof(Uint8Array),
  timeout_ms: z.number().positive(),
});
/** What became of the question between whoever was to pass it on and the one it is for. */
const answerSchema = z.discriminatedUnion('kind', [
  z.object({ kind: z.literal('reply'), body: z.custom<Uint8Array>((body) => body instanceof Uint8Array) }),
  z.object({ kind: z.literal('unsent') }),
  z.object({ kind: z.literal('lost') }),
  // Older nodes fail to parse this and treat the call as lost, which is also an unknown outcome.
  z.object({ kind: z.literal('error'), message: z.string() }),
]);

const relayMethod = defineMethod(Method.Relay, requestSchema, answerSchema);

export interface DetourOptions {
  readonly host: Pick<ReplicaHost, 'maxMessageAgeMs'>;
  readonly rpc: Rpc;
  readonly hello: Pick<NodeLiveness, 'waysTo'>;
}

/** From now on what is asked of a node behind a broken line goes by way of another one, another one each time. */
export function openDetours({ host, rpc, hello }: DetourOptions): void {
  let turn = 0;
  const passOn = async (by: NodeId, question: Question): Promise<CallResult> => {
    const called = await rpc.request(by, relayMethod, question, question.timeout_ms);
    if (called.kind !== 'reply') return called;
    const { value } = called;
    return value.kind === 'reply' ? { kind: 'reply', body: Buffer.from(value.body) } : value;
  };
  rpc.setRelay((to, method, body, timeoutMs) => {
    if (NOT_PASSED_ON.includes(method)) return null;
    const ways = hello.waysTo(to);
    return ways.length === 0 ? null : passOn(ways[turn++ % ways.length]!, { to, method, body, timeout_ms: timeoutMs });
  });
  rpc.serve(
    relayMethod,
    // What a process finds in a socket after it has stood still others have carried out since, perhaps, and forgotten. Nothing goes further than
    // this: two nodes might each take the other for the way.
    async ({ to, method, body, timeout_ms: timeoutMs }) =>
      host.maxMessageAgeMs() > MAX_REQUEST_AGE_MS
        ? ({ kind: 'unsent' } as const)
        : rpc.callDirect(to, method, body, timeoutMs),
  );
}
