/**
 * How the runtime should be started for a node. What a request allocates lives for one round of the log, longer than the
 * default young generation lasts under load; with 16 MiB next to nothing of it is copied. More does not help: memory that is
 * touched anew each time is not in any cache. A minor collection is over before helpers for it have been woken up.
 *
 * V8 takes a node under a steady load for idle, and then lets its heap grow so little that a major collection follows every half minute: it may
 * double instead. One thread helps with marking and compiling: the four of the default crowd out event loop and log where cores are few.
 *
 * V8 may conclude from one crowded moment that messages live long, and make all later ones in the old generation: it is not to guess.
 */
export const NODE_FLAGS: readonly string[] = [
  '--max-semi-space-size=16',
  '--min-semi-space-size=16',
  '--no-parallel-scavenge',
  '--heap-growing-percent=100',
  '--v8-pool-size=1',
  '--no-allocation-site-pretenuring',
];

/**
 * Each write of a shard's LevelDB keeps a thread of libuv's pool for as long as the disk takes, and there are four by default: reads of other
 * shards, and the log's own files, would wait for a few slow ones. With eight busy engines a read waited for 39 ms at the median. Must be in the
 * environment when the process starts.
 */
export const NODE_ENVIRONMENT: Readonly<Record<string, string>> = { UV_THREADPOOL_SIZE: '32' };

/** Set to 1: this node ends when the channel to its parent closes. */
export const DEV_CHILD_VARIABLE = 'QUORATE_DEV_CHILD';
