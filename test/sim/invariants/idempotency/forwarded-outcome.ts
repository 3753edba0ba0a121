/**
 * Checks that a forwarded write is reported as rejected only if it cannot take effect. After a rejection, the
 * forwarding node retries it or tells the client that it was not applied.
 */

import { type Handler, Rpc } from '../../../../src/kv/cluster/rpc/rpc.ts';
import { Method } from '../../../../src/kv/cluster/rpc/typed-rpc.ts';
import { decodeForwardReply } from '../../../../src/kv/data/routing/forward-codec.ts';
import type { KvResult } from '../../../../src/kv/storage/store/index.ts';
import { Replica } from '../../../../src/raft/runtime/replica.ts';
import { spyOn, withSpies } from '../../common/spy.ts';

interface Write {
  mayHaveEffect: boolean;
}

export class ForwardedOutcome {
  readonly #failed: (what: string) => void;
  /** The write whose handler is currently running. */
  #handled: Write | null = null;

  constructor(failed: (what: string) => void) {
    this.#failed = failed;
  }

  during<T>(run: () => Promise<T>): Promise<T> {
    const self = this;
    return withSpies(run, [
      spyOn(
        Rpc.prototype,
        'handle',
        (handle) =>
          function (this: Rpc, method, handler) {
            handle.call(this, method, method === Method.Write ? self.#checking(handler) : handler);
          },
      ),
      spyOn(
        Replica.prototype,
        'propose',
        (propose) =>
          function (this: Replica, data, waiter) {
            const write = self.#handled;
            if (write === null) return propose.call(this, data, waiter);
            write.mayHaveEffect = true;
            propose.call(this, data, {
              applied: (result, index) => {
                // A blocked entry changes nothing. A transaction can then go on to a two-phase commit, which may reject it.
                if ((result as KvResult).kind === 'blocked') write.mayHaveEffect = false;
                waiter.applied(result, index);
              },
              unknown: () => waiter.unknown(),
              rejected: (reason) => {
                write.mayHaveEffect = false;
                waiter.rejected(reason);
              },
            });
          },
      ),
    ]);
  }

  #checking(handler: Handler): Handler {
    return (from, body, reply) => {
      const write: Write = { mayHaveEffect: false };
      this.#handled = write;
      try {
        handler(from, body, (response) => {
          if (
            write.mayHaveEffect &&
            !(response instanceof Error) &&
            decodeForwardReply(Buffer.from(response)).kind === 'rejected'
          )
            this.#failed(`forwarded outcome: ${from} got a rejection for a write that may be in the log`);
          reply(response);
        });
      } finally {
        this.#handled = null;
      }
    };
  }
}
