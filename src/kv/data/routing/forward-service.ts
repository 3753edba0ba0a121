/**
 * Executes reads and writes forwarded by other nodes' routers. It never forwards again: a rejection names the leader,
 * and the sender decides where to retry.
 */

import { slotOfKey } from '../../../shardctrl/index.ts';
import type { Span } from '../../api/telemetry/tracing.ts';
import type { Components } from '../../cluster/components.ts';
import type { LocalExecutor } from '../../cluster/executor/local-executor.ts';
import { positionOf } from '../../cluster/replica/session-position.ts';
import { kvMachineOf } from '../../cluster/replica/state-access.ts';
import { MAX_REQUEST_AGE_MS } from '../../cluster/rpc/deadline.ts';
import type { Reply } from '../../cluster/rpc/rpc.ts';
import { Method } from '../../cluster/rpc/typed-rpc.ts';
import { encodeLookup, encodeResult } from '../../storage/store/index.ts';
import { bundleHandler } from './bundle.ts';
import {
  decodeGetRequest,
  decodeWriteRequest,
  encodeLateReply,
  encodeRejection,
  encodeResultReply,
  UNKNOWN_REPLY,
} from './forward-codec.ts';

export interface ForwardServiceOptions extends Components<'host' | 'rpc' | 'maps' | 'clusterClock'> {
  readonly executor: LocalExecutor;
}

/** Returns a function that tells whether a forwarded write is still waiting for its response. */
export function serveForwarded(options: ForwardServiceOptions): () => boolean {
  let unanswered = 0;
  const serveWrite = (body: Buffer, reply: Reply, span: Span | undefined): void => {
    unanswered++;
    const respond: Reply = (response) => {
      unanswered--;
      reply(response);
    };
    write(options, body, respond, span);
  };
  options.rpc.handle(Method.Write, (_from, body, reply, span) => serveWrite(body, reply, span));
  options.rpc.handle(Method.Get, (_from, body, reply) => get(options, body, reply));
  options.rpc.handle(Method.WriteBundle, bundleHandler(serveWrite));
  options.rpc.handle(
    Method.GetBundle,
    bundleHandler((body, reply, _span, isFull) => get(options, body, reply, isFull)),
  );
  return () => unanswered > 0;
}

function write(options: ForwardServiceOptions, body: Buffer, reply: Reply, span: Span | undefined): void {
  const request = decodeWriteRequest(body);
  if (request === null) return reply(new Error('invalid request'));
  const { host, maps, clusterClock, executor } = options;
  // After a long pause of all nodes, this one may still lead, and the request may be an old duplicate. Reject it,
  // because the next timestamp can expire the idempotency record that would detect that.
  if (host.maxMessageAgeMs() > MAX_REQUEST_AGE_MS) return reply(encodeRejection('not_leader', null));
  const { shard, slot } = request;
  const replica = host.get(shard);
  if (replica?.failure !== null) return reply(encodeRejection('no_replica', null));
  const machine = kvMachineOf(replica);
  // Copy now, so that the waiter does not retain the receive buffer, which other frames share.
  const command = Buffer.from(request.command);
  executor.write(replica, slot, command, 'owned', {
    span,
    deadlineMs: clusterClock.deadlines.fromPeer(request.deadlineMs),
    applied: (result) => {
      executor.recordWrite(slot, command, result);
      reply(encodeResultReply(machine.clockMs, encodeResult(result), positionOf(replica, maps)));
    },
    rejected: (reason) =>
      reply(
        reason === 'late'
          ? encodeLateReply(clusterClock.deadlines.nowMs())
          : encodeRejection(reason, replica.leaderNode),
      ),
    unknown: () => reply(UNKNOWN_REPLY),
  });
}

function get(options: ForwardServiceOptions, body: Buffer, reply: Reply, isFull?: () => boolean): void {
  const request = decodeGetRequest(body);
  if (request === null) return reply(new Error('invalid request'));
  const { host, maps, executor } = options;
  const { shard, maxStalenessMs, sessionIndex, key } = request;
  const replica = host.get(shard);
  if (replica?.halted !== false) return reply(encodeRejection('no_replica', null));
  executor.read(replica, key, maxStalenessMs, sessionIndex, {
    isWanted: () => !isFull?.(),
    ready: () => {
      if (isFull?.()) return reply(encodeRejection('overloaded', null));
      const result = executor.lookup(replica, slotOfKey(key), key, request.knownRevision);
      reply(encodeResultReply(kvMachineOf(replica).clockMs, encodeLookup(result), positionOf(replica, maps)));
    },
    rejected: (reason = 'not_leader') =>
      reply(encodeRejection(reason, reason === 'too_stale' ? replica.leaderNode : null)),
  });
}
