/** The runtime: drives Raft cores with a log, a transport and state engines. */
export { appliedIndexOf } from './apply/applied-state.ts';
export type { ProposalRejection, ProposalWaiter } from './apply/pending-proposals.ts';
export { isUnreadable, ReplicaCorruptError, UnsupportedFormatError } from './context/corruption.ts';
export type { EventSink, RaftSettings } from './context/environment.ts';
export { forcedReplicaId, generationOf } from './forced-log.ts';
export { wallClockOffsetMs } from './read/clock-jump-detector.ts';
export type { ReadWaiter } from './read/pending-reads.ts';
export { readBarrier } from './read/read-barrier.ts';
export type { Replica } from './replica.ts';
export { ReplicaHost } from './replica-host.ts';
export type { SnapshotProgress } from './snapshot/snapshot-sender.ts';
