/**
 * Carries the forwarded operations of a batch in one call per shard: one for its writes and one for its reads, whose
 * replies may be large. The writes become one log entry, as do those for a shard that this node leads. The parts
 * are ordinary requests and replies (see forward-codec.ts), each with its own outcome.
 *
 *   request, reply := (length:u32le part)+
 */
import type { GroupId, NodeId } from '../../../raft/index.ts';
import { decodeParts, encodeParts } from '../../api/format/parts.ts';
import type { Span } from '../../api/telemetry/tracing.ts';
import type { LocalExecutor } from '../../cluster/executor/local-executor.ts';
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
  /** `Write` or `Get`. */
  readonly method: Method;
  readonly body: Buffer;
  readonly timeoutMs: number;
  readonly done: (result: CallResult) => void;
}

/** Collects the calls that one batch makes during the current event. They have the same deadline. */
export class Bundler {
  readonly #rpc: Pick<Rpc, 'call'>;
  readonly #executor: Pick<LocalExecutor, 'together'>;
  readonly #localWrites: (() => void)[] = [];
  readonly #span: Span | undefined;
  readonly #bundles = new Map<string, ForwardedCall[]>();

  constructor(rpc: Pick<Rpc, 'call'>, executor: Pick<LocalExecutor, 'together'>, span?: Span) {
    this.#executor = executor;
    this.#rpc = rpc;
    this.#span = span;
  }

  add(call: ForwardedCall): void {
    const { to, shard, method } = call;
    this.#flushSoon();
    const name = `${to} ${shard} ${method}`;
    const bundle = this.#bundles.get(name);
    if (bundle === undefined) this.#bundles.set(name, [call]);
    else bundle.push(call);
  }

  /** @param write passes one write to the executor */
  addLocal(write: () => void): void {
    this.#flushSoon();
    this.#localWrites.push(write);
  }

  #flushSoon(): void {
    if (this.#bundles.size + this.#localWrites.length === 0) void Promise.resolve().then(() => this.#flush());
  }

  #flush(): void {
    // A write can fail at once and add its retry, or the next operation on its key.
    const [bundles, localWrites] = [[...this.#bundles.values()], this.#localWrites.splice(0)];
    this.#bundles.clear();
    this.#executor.together(() => {
      for (const write of localWrites) write();
    });
    for (const calls of bundles) {
      const { to, method, timeoutMs } = calls[0]!;
      const bundleMethod = method === Method.Write ? Method.WriteBundle : Method.GetBundle;
      const complete = (result: CallResult): void => {
        const replies = result.kind === 'reply' ? decodeParts(result.body) : null;
        for (const [i, { done }] of calls.entries()) {
          done(replies === null ? result : { kind: 'reply', body: replies[i] ?? UNKNOWN_REPLY });
        }
      };
      this.#rpc.call(to, bundleMethod, encodeParts(calls.map(({ body }) => body)), timeoutMs, complete, this.#span);
    }
  }
}
