/** The inputs of a `ClusterNode`. `startNode` supplies real implementations; the simulator supplies fakes. */

import type {
  Clock,
  DiskSpace,
  DurationHistogram,
  EventSink,
  LogStorage,
  NodeId,
  PeerAddress,
  RaftSettings,
  Random,
  StateEngines,
  Transport,
} from '../../raft/index.ts';
import type { NodeEntry } from '../../shardctrl/index.ts';
import type { EventView } from '../api/index.ts';
import type { Tracer } from '../api/telemetry/tracing.ts';
import type { AuditSink } from '../auth/audit-log.ts';
import type { AuthSettings } from '../auth/authenticator.ts';
import type { SettingValues } from '../cluster/peers/common-settings.ts';
import type { FenceKind } from '../cluster/peers/fences.ts';
import type { LevelDbReport } from '../cluster/peers/node-liveness.ts';
import type { MembershipStore } from '../cluster/peers/peer-manager.ts';
import type { ThrottleSettings } from '../cluster/throttle/rate-controller.ts';
import type { Budget } from '../config/resources/budget.ts';
import type { RetentionSettings } from '../data/watch/retention.ts';
import type { JournalSize } from '../storage/store/index.ts';
import type { ResourceUse } from '../telemetry/monitor/resource-meter.ts';

/** Time, randomness and I/O. The caller owns these resources and closes them after the node. */
export interface NodePorts {
  readonly clock: Clock;
  readonly random: Random;
  /** Cryptographically random bytes. */
  readonly secretBytes: (length: number) => Buffer;
  readonly log: LogStorage;
  readonly transport: Transport;
  readonly engines: StateEngines;
  /** Total time that the event loop has been busy. */
  readonly busyMs: () => number;
  /** Total CPU time of the process. */
  readonly cpuMs: () => number;
  /** Of the log's syncs, and of those that test an idle disk. */
  readonly syncDurations: readonly DurationHistogram[];
  /** Absent for a node without a process of its own, as in the simulator. */
  readonly resourceUse?: () => ResourceUse;
  readonly diskSpace: () => DiskSpace;
  /** True if the disk is too full to accept more data. */
  readonly nearlyFull: () => boolean;
  /** True from somewhat before the disk is nearly full. */
  readonly shortOfSpace: () => boolean;
  /** With TLS, the wall time at which the first of the node's certificates expires. */
  readonly certificateExpiresMs?: () => number | undefined;
  /** Undefined if tracing is off. */
  readonly tracer?: Tracer | undefined;
}

export interface BootstrapSpec {
  /** Peer addresses of the initial members. */
  readonly nodes: ReadonlyMap<NodeId, string>;
  /** The other workers of this node, which are members from the start too. Default: none. */
  readonly siblings?: readonly NodeEntry[];
  /** Null means one for every three workers. */
  readonly shards: number | null;
  /** Replicas per shard. Null means one per node, growing to at most three as nodes join. */
  readonly replicas: number | null;
  /** The initial value of the cluster-wide setting. Default: off. */
  readonly autoReplace?: boolean;
  /** The initial value of the cluster-wide setting. Default: off. */
  readonly autoSplitBytes?: number | undefined;
}

export interface NodeSetup {
  readonly self: NodeEntry;
  /** The `workers` setting of the node. Default: 1. */
  readonly workers?: number;
  /** Null until the node has bootstrapped or joined a cluster. */
  readonly clusterId: string | null;
  /** The minimum feature level of the data directory; see `NodeHooks.saveMinLevel`. */
  readonly minLevel: number;
  /** The value last passed to `NodeHooks.saveClockOffset`, or 0. */
  readonly clockOffsetMs: number;
  /** The highest feature level to support. Default: the newest. Tests pass a higher one to act as a later build. */
  readonly supportedLevel?: number;
  /** The cluster to create. Once it exists, only the addresses are used, as seeds. */
  readonly bootstrap: BootstrapSpec | null;
  /** Peer addresses (`host:port`) of a running cluster to join. */
  readonly join?: readonly string[];
  /** The peers last passed to `NodeHooks.savePeers`. */
  readonly knownPeers?: ReadonlyMap<NodeId, PeerAddress>;
  /** All that was passed to `NodeHooks.saveFence`, oldest first. */
  readonly fences: ReadonlyMap<string, FenceKind>;
  /** The markers that were last saved as present through `NodeHooks.saveMarker`, oldest first. */
  readonly markers: readonly string[];
  /** The settings that should be equal on all nodes. */
  readonly commonSettings: SettingValues;
  readonly raft: RaftSettings;
  /** The setting `raft.slow_margin_ms`. */
  readonly slowMarginMs: number;
  /** How long the disk may stall before the node fails. Default: forever, as with 0. */
  readonly stallTimeoutMs?: number;
  /** The cluster-wide `rebuildAfterMs` unless an operator has set it. Applied while this node leads the controller. */
  readonly defaultRebuildAfterMs?: number | null | undefined;
  /** Absent if the engines are not LevelDB, as in the simulator. */
  readonly levelDb?: LevelDbReport;
  /** Default: requests need no token. */
  readonly auth?: AuthSettings | undefined;
  /** Limits the number of replicas. Default: no limit. */
  readonly budget?: Budget | undefined;
  /** Limit on key requests in flight. */
  readonly maxOperations: number;
  /** Limit on the total value size of writes in flight. */
  readonly inflightBytes: number;
  /** Limit on one value, which the listeners enforce. */
  readonly valueBytes: number;
  /** Limit on the values of one atomic read. At least `valueBytes`. */
  readonly readBytes: number;
  /** Limit on open watches. */
  readonly maxWatchers: number;
  readonly watch: RetentionSettings;
  readonly throttle: ThrottleSettings;
  /** Limit on the idempotency filters of all replicas. Default: no limit. */
  readonly filterBytes?: number;
  /** Overrides the default of `KvStateMachine`. */
  readonly journal?: JournalSize;
}

export interface NodeHooks extends MembershipStore {
  readonly event: EventSink;
  /** Unlike events, audit records are never served to clients: they contain key names. */
  readonly audit: AuditSink;
  /** Returns the latest events, oldest first. See `EventLog`. */
  readonly recentEvents: () => readonly EventView[];
  /** Durably records that builds without this feature level must not start on this node's data. */
  readonly saveMinLevel: (level: number) => void;
  /** Durably adds or deletes one of the node's `Markers`. */
  readonly saveMarker: (name: string, isPresent: boolean) => void;
  /** Durably records cluster time minus the local wall clock. Returns false if the disk is full. */
  readonly saveClockOffset: (offsetMs: number) => boolean;
  /** Called with the number of replicas on disk before any is opened. May throw to prevent the start. */
  readonly beforeResume?: (replicas: number) => void;
  /** Reports an error after which the node must stop, such as a failed fsync. */
  readonly fatal: (error: Error) => void;
}
