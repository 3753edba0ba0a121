/** The runtime: drives Raft cores with a log, a transport and state engines. */
export { appliedIndexOf } from './apply/applied-state.js';
export type { ProposalRejection, ProposalWaiter } from './apply/pending-proposals.js';
export { isUnreadable, ReplicaCorruptError, UnsupportedFormatError } from './context/corruption.js';
export type { EventSink, RaftSettings } from './context/environment.js';
export { forcedReplicaId, generationOf } from './forced-log.js';
export { wallClockOffsetMs } from './read/clock-jump-detector.js';
export type { ReadWaiter } from './read/pending-reads.js';
export { readBarrier } from './read/read-barrier.js';
export type { Replica } from './replica.js';
export { ReplicaHost } from './replica-host.js';
export type { SnapshotProgress } from './snapshot/snapshot-sender.js';
