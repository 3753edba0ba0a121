/**
 * Carries the forwarded reads of a batch in one call per shard. The parts are ordinary requests and replies (see
 * forward-codec.ts), each with its own outcome. Nodes of release 0.7.0 send the writes of a batch in the same way.
 *
 *   request, reply := (length:u32le part)+
 */
import type { GroupId, NodeId } from '../../../raft/index.ts';
import { decodeParts, encodeParts } from '../../api/format/parts.ts';
import type { Span } from '../../api/telemetry/tracing.ts';
import type { CallResult, Handler, Reply, Rpc } from '../../cluster/rpc/rpc.ts';
import { Method } from '../../cluster/rpc/typed-rpc.ts';
import { UNKNOWN_REPLY } from './forward-codec.ts';

/** A batch stops reading once its values reach this size. */
export const BATCH_READ_BYTES = 4 * 1_048_576;

/** Returns a handler that runs each part and replies once all have. `isFull` tells a read to skip its lookup. */
export function bundleHandler(
  run: (part: Buffer, reply: Reply, span: Span | undefined, isFull: () => boolean) => void,
): Handler {
  return (_from, body, reply, span) => {
    const parts = decodeParts(body);
    if (parts.length === 0) return reply(new Error('invalid request'));
    const replies: Uint8Array[] = parts.map(() => UNKNOWN_REPLY);
    let pending = parts.length;
    let replyBytes = 0;
    const isFull = (): boolean => replyBytes >= BATCH_READ_BYTES;
    for (const [i, part] of parts.entries()) {
      const collect: Reply = (response) => {
        if (!(response instanceof Error)) replies[i] = response;
        replyBytes += replies[i]!.length;
        if (--pending === 0) reply(encodeParts(replies));
      };
      run(part, collect, span, isFull);
    }
  };
}

interface ForwardedCall {
  readonly to: NodeId;
  readonly shard: GroupId;
  readonly body: Buffer;
  readonly timeoutMs: number;
  readonly done: (result: CallResult) => void;
}

/** Collects the reads that one batch forwards during the current event. They have the same deadline. */
export class Bundler {
  readonly #rpc: Pick<Rpc, 'call'>;
  readonly #span: Span | undefined;
  readonly #bundles = new Map<string, ForwardedCall[]>();

  constructor(rpc: Pick<Rpc, 'call'>, span?: Span) {
    this.#rpc = rpc;
    this.#span = span;
  }

  add(call: ForwardedCall): void {
    if (this.#bundles.size === 0) void Promise.resolve().then(() => this.#flush());
    this.#bundles.getOrInsert(`${call.to} ${call.shard}`, []).push(call);
  }

  #flush(): void {
    // A call can fail at once and add its retry.
    const bundles = [...this.#bundles.values()];
    this.#bundles.clear();
    for (const calls of bundles) {
      const { to, timeoutMs } = calls[0]!;
      const complete = (result: CallResult): void => {
        const replies = result.kind === 'reply' ? decodeParts(result.body) : null;
        for (const [i, { done }] of calls.entries()) {
          done(replies === null ? result : { kind: 'reply', body: replies[i] ?? UNKNOWN_REPLY });
        }
      };
      this.#rpc.call(to, Method.GetBundle, encodeParts(calls.map(({ body }) => body)), timeoutMs, complete, this.#span);
    }
  }
}
