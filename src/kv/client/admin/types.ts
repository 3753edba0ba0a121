/** Options of the administrative methods. */
import type { KeyInput } from '../arguments.ts';
import type { CallOptions } from '../types.ts';

export interface StatsOptions extends CallOptions {
  /** Seconds of history, at most 300, which is the default. */
  readonly windowSeconds?: number | undefined;
}

export interface EventsOptions extends CallOptions {
  /** At most 1,000. Default 100. */
  readonly limit?: number | undefined;
  /** The lowest level to return. Default `info`. */
  readonly level?: 'info' | 'warn' | 'error' | undefined;
}

export interface PlanOptions extends CallOptions {
  /** Return the plan without starting it. */
  readonly dryRun?: boolean | undefined;
  /** The `layout` of a dry run. If the cluster has changed since, the call throws `conflict` and starts nothing. */
  readonly ifLayout?: string | undefined;
  /** Target pause per batch of slots; best effort. Default 50. */
  readonly maxPauseMs?: number | undefined;
  /** Copy rate limit in bytes per second, at least 1,024. */
  readonly maxRateBytes?: number | undefined;
  /** The clients' p99 that the plan and its cleanup may cause. Default: the nodes' `throttle.latency_ms`. */
  readonly maxLatencyMs?: number | undefined;
  /** Work at full speed, whatever it does to the clients' latency. Cannot be combined with `maxLatencyMs`. */
  readonly fast?: boolean | undefined;
}

/** Needs at least one field. `fast` and `maxLatencyMs` replace each other, and leave the copy rate limit as it is. */
export interface PlanSpeedOptions extends CallOptions {
  /** True removes the latency limit. False returns to the nodes' `throttle.latency_ms`. */
  readonly fast?: boolean | undefined;
  /** The clients' p99 that the plan and its cleanup may cause. */
  readonly maxLatencyMs?: number | undefined;
  /** Copy rate limit in bytes per second, at least 1,024. Null lifts it. */
  readonly maxRateBytes?: number | null | undefined;
}

export interface UndoOptions extends PlanOptions {
  /** `auto`, the default, splits new shards off existing ones where it can. `copy` always copies key by key. */
  readonly method?: 'auto' | 'copy' | undefined;
}

/** Needs at least one of `shards`, `replicas`, `by` and `weights`. With only `replicas`, no slot moves. */
export interface ReshardOptions extends UndoOptions {
  /** Default: as many as now. */
  readonly shards?: number | undefined;
  readonly replicas?: number | undefined;
  /** Quantity to distribute evenly. Default: as in the last reshard, and at first `slots`. */
  readonly by?: 'slots' | 'bytes' | 'keys' | undefined;
  /** Relative weights by shard ID. They persist for later plans. */
  readonly weights?: Readonly<Record<string, number>> | undefined;
  /** Shards to leave unchanged. */
  readonly excludeShards?: readonly string[] | undefined;
  /** Nodes to avoid when placing new shards. */
  readonly excludeNodes?: readonly string[] | undefined;
}

export interface MoveOptions extends PlanOptions {
  /** Slots and inclusive ranges, such as `0-99,200`. */
  readonly slots: string;
  /** Destination shard, such as `s2`. */
  readonly to: string;
}

export type BalanceOptions = PlanOptions;

export interface BalanceSettingsOptions extends CallOptions {
  /** Start rebalancing plans automatically. */
  readonly auto?: boolean | undefined;
  /** A shard is overloaded at this percentage above its fair share. */
  readonly limitPercent?: number | undefined;
  /** How long an overload must last. */
  readonly holdSeconds?: number | undefined;
}

/** Node IDs. At least one is required, and none may appear twice. */
export interface ChangeMembersOptions extends CallOptions {
  readonly add?: readonly string[] | undefined;
  readonly remove?: readonly string[] | undefined;
}

export interface CompactOptions extends CallOptions {
  /** Only this node, such as `n1`. */
  readonly node?: string | undefined;
  /** Only the replicas of this shard, such as `s1`. */
  readonly shard?: string | undefined;
}

export interface SettingsOptions extends CallOptions {
  /** Downtime, such as `10m`, after which a node's replicas are rebuilt elsewhere. Null disables rebuilding. */
  readonly rebuildAfter?: string | null | undefined;
  /** Replace a down node when it restarts with an empty data directory. */
  readonly autoReplace?: boolean | undefined;
  /** Split a shard whose data exceeds this size, at least 1,024. Null disables automatic splits. */
  readonly autoSplitBytes?: number | null | undefined;
  /** How often each shard is verified, such as `24h`, at least `10s`. Null disables scheduled verification. */
  readonly verifyEvery?: string | null | undefined;
  /** Up to 64 prefixes whose writes get an audit record. `['']` is all keys, and `[]` or null none. */
  readonly auditWrites?: readonly string[] | null | undefined;
}

export interface VerifyOptions extends CallOptions {
  /** Shards to scan record by record. Default: all, or none if `plan` is set (only slot digests are compared). */
  readonly shards?: readonly string[] | undefined;
  /** ID of a plan whose receipts to check. */
  readonly plan?: string | undefined;
  /** Read rate limit per node in MiB/s. Default 8. */
  readonly mibPerS?: number | undefined;
  /** Time limit for scanning a replica. Default 6 hours. */
  readonly giveUpMs?: number | undefined;
  /** Rebuild a replica that differs from an agreeing majority of its shard. */
  readonly repair?: boolean | undefined;
}

export type PlanAction = 'pause' | 'resume' | 'cancel';

export interface RecoverOptions extends CallOptions {
  /** The nodes whose data is permanently lost. */
  readonly lost: readonly string[];
  /** The code from the preview. Without it, nothing changes. */
  readonly confirm?: string | undefined;
}

export interface UsageOptions extends CallOptions {
  /** Default: all keys. */
  readonly prefix?: KeyInput | undefined;
  /** How many levels of folders to return, from 0 to 16. Default: 1. */
  readonly depth?: number | undefined;
  /** Ends the name of a folder. Default: `/`. */
  readonly delimiter?: string | undefined;
  /** The most folders to return, up to 1,000. Default: 100. */
  readonly limit?: number | undefined;
  /** Read every key, instead of a sample of a large range. */
  readonly exact?: boolean | undefined;
}
