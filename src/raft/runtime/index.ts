export { isDamage, isUnreadable, ReplicaDamaged } from './corruption.js';
export { type EventLevel, type EventSink, type RaftSettings, TICKS_PER_HEARTBEAT } from './environment.js';
export type { ProposalRefusal, ProposalWaiter } from './pending-proposals.js';
export { ClockParting, clocksApartMs } from './read/clock-jump-detector.js';
export type { ReadWaiter } from './read/pending-reads.js';
export type { Replica } from './replica.js';
export { type DamagedReplica, ReplicaHost, type ReplicaHostOptions } from './replica-host.js';
