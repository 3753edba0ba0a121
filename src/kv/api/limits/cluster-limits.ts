/**
 * Limits on requests, flags and configuration. Those that the controller also enforces are copied from `shardctrl`, so
 * that clients need not load it; a test checks that the copies match.
 */
export const MAX_CLUSTER_SHARDS = 1024;
export const MAX_CLUSTER_REPLICAS = 7;
/** Maximum length of an address, a label name or a label value. */
export const MAX_CLUSTER_TEXT_LENGTH = 255;
/** How many versions of the shard map can be read. */
export const EPOCHS_KEPT = 1_024;

export const NODE_ID = /^[A-Za-z0-9](?:[A-Za-z0-9._-]{0,61}[A-Za-z0-9])?$/;

/** A node, or one of its workers such as `n1@2`. */
export const NODE_OR_WORKER = new RegExp(`${NODE_ID.source.slice(0, -1)}(?:@[1-9][0-9]?)?$`);
export const MAX_WORKERS = 64;

/** One replica per worker is fastest: another Raft group on the same event loop only makes the batches smaller. */
export const defaultShardsFor = (workers: number, replicas = 3): number =>
  Math.min(MAX_CLUSTER_SHARDS, Math.max(1, Math.floor(workers / replicas)));

export const MAX_KEY_BYTES = 1_024;
/** The length of the longest key in base64. */
export const MAX_KEY_CHARS = Math.ceil(MAX_KEY_BYTES / 3) * 4;
export const IDEMPOTENCY_KEY = /^[\x21-\x7e]{1,128}$/;
export const CONTENT_TYPE = /^[\x20-\x7e]{0,256}$/;
export const VALUE_BYTES_DEFAULT = 1_048_576;
/** The highest `limits.value_bytes`. */
export const MAX_VALUE_BYTES = 16 * 1_048_576;
export const READ_BYTES_DEFAULT = 16 * 1_048_576;
export const MAX_BATCH_OPS = 1_000;
/** Maximum size of the body of a batch or transaction. */
export const MAX_JSON_BODY_BYTES = 4 * 1_048_576;
/** Maximum number of fields and array elements in a JSON body. The largest batch has 11,000. */
export const MAX_JSON_VALUES = 16_384;
/** Every shard map carries the prefixes of all quotas. */
export const MAX_QUOTA_PREFIX_BYTES = 128;

/** How long a node tries a request that names no timeout. It outlasts an election or a cutover. */
export const REQUEST_TIMEOUT_MS = 8_000;
/** A replica that lags by more than this serves neither stale nor session reads. */
export const MAX_STALENESS_MS = 10_000;
/** 100 years, which keeps expiry times far below 2^53. */
export const MAX_DURATION_MS = 36_500 * 86_400_000;
/** The end of the year 9999 in Unix milliseconds. A present date in microseconds is above it. */
export const MAX_EXPIRES_AT_MS = 253_402_300_799_999;

/** Distinct keys in a transaction. */
export const MAX_TXN_KEYS = 1_000;
/** Distinct keys in an atomic step of the Redis protocol that writes, and in one that only reads. */
export const MAX_STEP_KEYS = { write: 10_000, read: 100_000 } as const;
/** A transaction with more keys than this is *wide*, and has limits of its own. */
export const MAX_NARROW_TXN_KEYS = 100;
/** Total size of the records that a wide transaction names on one shard. Every replica must load them. */
export const MAX_TXN_STORED_BYTES = 100 * 1_048_576;
/** Comparisons of ranges in a transaction, and the keys that their fingerprints cover together. */
export const MAX_TXN_RANGES = 128;
export const MAX_TXN_RANGE_KEYS = 100_000;
/** Comparisons, or operations in one branch. Allows a get and a write of every key. */
export const MAX_TXN_LIST_LENGTH = 2 * MAX_TXN_KEYS;
/** `MAX_JSON_VALUES` for a transaction. The largest has 38,000. */
export const MAX_TXN_JSON_VALUES = 40_960;
/**
 * Total size of the values that a transaction reads, and that a shard returns in one response. Replicas apply it, so it
 * cannot be a setting. A snapshot read exceeds it by using several responses, up to `limits.read_bytes`.
 */
export const MAX_TXN_RESULT_BYTES = 4 * 1024 * 1024;
/**
 * The limit on the values that a transaction with an idempotency key reads. It is lower, because the values are stored
 * for retries: 64 KiB for every 100 keys that a branch reads.
 */
export const txnRecordedBytesMax = (gets: number): number =>
  64 * 1024 * Math.max(1, Math.ceil(Math.min(gets, MAX_TXN_KEYS) / MAX_NARROW_TXN_KEYS));

/** The quantities that a reshard can distribute evenly. */
export const SHARE_BY = ['slots', 'bytes', 'keys'] as const;
/** How a reshard fills new shards. `auto` splits where it can and copies the rest. */
export const RESHARD_METHODS = ['auto', 'copy'] as const;
export const MIN_WEIGHT = 0.01;
export const MAX_WEIGHT = 100;

export const MIN_LIMIT_PERCENT = 10;
export const MAX_LIMIT_PERCENT = 1_000;
export const MAX_HOLD_S = 86_400;
export const MIN_REBUILD_AFTER_MS = 1_000;
export const MIN_VERIFY_EVERY_MS = 10_000;

/** How long a node keeps its statistics, and how many events it keeps. */
export const STATS_KEPT_S = 300;
/** The latency of clients during a plan is compared with that in this period before it. */
export const LATENCY_BEFORE_PLAN_S = 10;
export const EVENTS_KEPT = 1_000;

export const MIN_LEASE_TTL_MS = 1_000;
/** Maximum number of keys and locks that are attached to one lease. */
export const MAX_LEASE_KEYS = 999;
/** How long a request may wait for a lock, or for the next entry of a log. */
export const MAX_WAIT_MS = 3_600_000;
export const MAX_LOCK_HOLDER_BYTES = 16_384;
/** Maximum size of a lock's queue. Each waiter takes about 100 bytes plus its `holder` text. */
export const MAX_LOCK_QUEUE_BYTES = 1_048_576;

/** The time over which current rates and resource use are averaged. */
export const RATE_WINDOW_S = 10;

/** The longest time between the restore points of a continuous backup. */
export const MAX_POINT_INTERVAL_MS = 86_400_000;

/** The clients' p99 that background work may cause, unless a node or a plan sets another. */
export const DEFAULT_LATENCY_MS = 50;
/** The highest latency limit that a node or a plan can have. */
export const MAX_PLAN_LATENCY_MS = 60_000;

/** A trim and `GET /v1/logs` read all consumers of a log. */
export const MAX_LOG_CONSUMERS = 10_000;
