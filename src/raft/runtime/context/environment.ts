/** The settings, ports and callbacks that a host provides to its replicas. */

import type { GroupId, Message, NodeId } from '../../core/index.ts';
import type { Clock, Fork, LogStorage, Random, SnapshotThrottle, StateEngines, StateMachine } from '../../ports.ts';
import type { DiskMonitor } from '../disk-monitor.ts';
import type { RaftStats } from './raft-stats.ts';

export interface RaftSettings {
  readonly heartbeatMs: number;
  readonly electionTimeoutMs: number;
  /** A group's log is compacted when its entries in memory exceed this. */
  readonly snapshotLogBytes: number;
  /** What a leader retains on disk for a follower, beyond twice its state and twice `snapshotLogBytes`. */
  readonly catchUpLogBytes: number;
  /** A larger state is sent as files. For a smaller one, reading the rows costs less than a checkpoint. */
  readonly maxRowSnapshotBytes: number;
  readonly maxInflightMessages: number;
  readonly maxInflightBytes: number;
  readonly maxMessageBytes: number;
  readonly maxUncommittedBytes: number;
  /** Node-wide size of the row cache. */
  readonly rowCacheBytes: number;
  /** A secret below 2^30. Without it, a client could choose keys that all share one bucket of a hash table. */
  readonly rowHashSeed?: number;
}

/** Half-heartbeat ticks give randomized election timeouts enough resolution to avoid split votes. */
export const TICKS_PER_HEARTBEAT = 2;

export type EventLevel = 'debug' | 'info' | 'warn' | 'error';
export type EventSink = (level: EventLevel, text: string, fields: Readonly<Record<string, unknown>>) => void;

export interface ReplicaEnvironment {
  readonly clock: Clock;
  readonly random: Random;
  readonly log: LogStorage;
  readonly engines: StateEngines;
  readonly disk: DiskMonitor;
  readonly throttle: SnapshotThrottle | undefined;
  readonly settings: RaftSettings;
  readonly newMachine: (group: GroupId) => StateMachine;
  readonly sendRaft: (to: NodeId, group: GroupId, message: Message) => void;
  /** See `Transport.send`. */
  readonly sendSnapshot: (to: NodeId, frame: Buffer, lane?: number) => boolean;
  /** False if this node lacks the disk space to keep a checkpoint. */
  readonly maySendFiles: () => boolean;
  readonly newEngineName: (group: GroupId) => string;
  /** Reports that the engine of the group `from` is at the index of `fork`, until its next write. */
  readonly offerFork: (from: GroupId, fork: Fork) => void;
  /** Reports a change of role, leader or health. */
  readonly changed: (group: GroupId) => void;
  /** Reports an I/O error after which the node must stop. */
  readonly fatal: (error: Error) => void;
  readonly event: EventSink;
  readonly stats: RaftStats;
}
