/** Traces a proposal from the leader's log, through replication and fsync, to its result. */
import type { ProposalWaiter, Replica } from '../../../raft/index.ts';
import { shardName } from '../../../shardctrl/index.ts';
import type { Span } from '../../api/telemetry/tracing.ts';
import type { KvResult } from '../../storage/store/index.ts';

/** Starts the span. Returns a waiter that ends it and then completes `waiter`. */
export function withCommitSpan(parent: Span, { group, term }: Replica, waiter: ProposalWaiter): ProposalWaiter {
  const span = parent.child('raft commit', { 'quorate.shard': shardName(group), 'quorate.raft.term': term });
  return {
    applied(result: KvResult, index) {
      span.end({ 'quorate.outcome': result.kind, 'quorate.raft.index': index });
      waiter.applied(result, index);
    },
    rejected(reason) {
      span.end({ 'error.type': reason });
      waiter.rejected(reason);
    },
    unknown() {
      span.end({ 'error.type': 'outcome_unknown' });
      waiter.unknown();
    },
  };
}
