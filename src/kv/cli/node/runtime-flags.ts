/** V8 flags and environment variables for a node process. docs/operations.md shows the full command line. */

export const NODE_FLAGS: readonly string[] = [
  // Request objects live for one log round trip. With 16 MiB few survive a scavenge; more only adds cache misses.
  '--max-semi-space-size=16',
  '--min-semi-space-size=16',
  // A scavenge finishes before helper threads would wake up.
  '--no-parallel-scavenge',
  // V8 mistakes steady load for idleness and would otherwise run a major GC every 30 s.
  '--heap-growing-percent=100',
  // The default four background threads starve the event loop and the log on hosts with few cores.
  '--v8-pool-size=1',
  // After one burst, V8 could decide to allocate all later messages in the old generation.
  '--no-allocation-site-pretenuring',
];

/**
 * Must be set before the process starts. Each LevelDB write blocks a libuv thread; with the default of four and eight
 * busy shards, the median read queued for 39 ms.
 */
export const NODE_ENVIRONMENT: Readonly<Record<string, string>> = { UV_THREADPOOL_SIZE: '32' };

/** Set to 1 by `quorate dev`: the node shuts down when its IPC channel closes. */
export const DEV_CHILD_VARIABLE = 'QUORATE_DEV_CHILD';
