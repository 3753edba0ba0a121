/** Tunes V8 and libuv for a node, without a wrapper process that would stand between it and its signals. */

/** V8 reads these only at startup. */
const STARTUP_FLAGS = [
  // Request objects live for one log round trip. With 16 MiB few survive a scavenge; more only adds cache misses.
  '--max-semi-space-size=16',
  '--min-semi-space-size=16',
  // The default four background threads starve the event loop and the log on hosts with few cores.
  '--v8-pool-size=1',
  // After a quiet spell, V8 would shrink the heap and discard the optimised code of the request path along with the
  // objects that it refers to. The next burst would be served a third slower, until that code is compiled again.
  '--no-memory-reducer',
];

const RUNTIME_FLAGS = [
  // A scavenge finishes before helper threads would wake up.
  '--no-parallel-scavenge',
  // V8 mistakes steady load for idleness and would otherwise run a major GC every 30 s.
  '--heap-growing-percent=100',
  // After one burst, V8 could decide to allocate all later messages in the old generation.
  '--no-allocation-site-pretenuring',
];

/** Replaces the minimum semi-space size in a running process: the first growth then goes from 1 MiB to 16. */
const FAST_GROWTH_FLAG = '--semi-space-growth-factor=16';

export const NODE_FLAGS: readonly string[] = [...STARTUP_FLAGS, ...RUNTIME_FLAGS];

/** Each LevelDB write blocks a libuv thread; with the default of four and eight busy shards, reads queued for 39 ms. */
const THREAD_POOL_SIZE = '32';

/** Read by glibc at startup. By default it spreads memtables over eight arenas per core, and each keeps its peak size. */
export const ALLOCATOR_VARIABLES = { MALLOC_ARENA_MAX: '2' };

const nameOf = (flag: string): string => flag.replaceAll('_', '-').replace(/^--(no-)?|=.*/g, '');

/** Those of the flags that the user has not chosen. */
export function missingFlags(flags: readonly string[]): string[] {
  const given = [...process.execArgv, ...(process.env['NODE_OPTIONS']?.split(' ') ?? [])].map(nameOf);
  return flags.filter((flag) => !given.includes(nameOf(flag)));
}

/** Applies the settings that the user has not chosen. Where possible, it restarts the program under the same pid. */
export function tuneRuntime(): void {
  const { env, execPath, execArgv, argv } = process;
  env['UV_THREADPOOL_SIZE'] ??= THREAD_POOL_SIZE;
  // `execve` would close the IPC channel to a process manager.
  if (missingFlags(NODE_FLAGS).length > 0 && process.channel === undefined && process.platform !== 'win32') {
    process.execve!(execPath, [execPath, ...missingFlags(NODE_FLAGS), ...execArgv, ...argv.slice(1)], {
      ...ALLOCATOR_VARIABLES,
      ...env,
    });
  }
  const { setFlagsFromString } = process.getBuiltinModule('node:v8');
  for (const flag of missingFlags([...RUNTIME_FLAGS, FAST_GROWTH_FLAG])) setFlagsFromString(flag);
  // The main heap is sized by now. These flags would override the log worker's own limit.
  setFlagsFromString('--min-semi-space-size=0 --max-semi-space-size=0');
}

/** Set to 1 by `quorate dev`: the node shuts down when its IPC channel closes. */
export const DEV_CHILD_VARIABLE = 'QUORATE_DEV_CHILD';
