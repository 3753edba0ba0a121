import { readdirSync, readFileSync } from 'node:fs';
import { join } from 'node:path';
import { defineConfig, type TestProjectConfiguration } from 'vitest/config';
import { BaseSequencer, type TestSpecification } from 'vitest/node';

const SLOW_FILES = 'test/**/*.slow.test.ts';

/** Tests that need the build, processes, sockets, a real disk, a simulated group or a scan of all sources. */
const NOT_UNIT = [
  'test/{architecture,contract,e2e,integration}/**',
  'test/kv/{auth,cli/commands,cli/dev,config/tls,server/http,storage/engine}/**',
  'test/kv/{cli/main,cli/program,cli/common/poll,client/axios-send,client/imports,tools/backup/s3-*}.test.ts',
  'test/kv/redis/connections.test.ts',
  'test/node-internals.test.ts',
  'test/raft/{log,runtime,transport}/**',
  'test/shardctrl/*/*-driver.test.ts',
  'test/sim/runner/**',
];

/** Files that are not loaded, by `--mode`. The scripts in package.json add a filter on the tag `slow`. */
const EXCLUDED: Record<string, string[]> = { fast: [SLOW_FILES], unit: [SLOW_FILES, ...NOT_UNIT] };

/** These need both cores of a small machine to meet the product's own timeouts, so they run after all others, in turn. */
const ALONE = [
  'test/chaos/{main,existing}.slow.test.ts',
  'test/e2e/attacks.slow.test.ts',
  'test/e2e/redis/{widest,extremes,huge-collections}.slow.test.ts',
];

/**
 * Vitest keeps every spy until its worker ends, and with it the simulated cluster that the spy observed. These files
 * therefore get a worker each.
 */
const SPYING = readdirSync(join(import.meta.dirname, 'test/integration'), { recursive: true, encoding: 'utf8' })
  .map((path) => `test/integration/${path.replaceAll('\\', '/')}`)
  .filter(
    (path) => path.endsWith('.test.ts') && readFileSync(join(import.meta.dirname, path), 'utf8').includes('vi.spyOn'),
  );

const ALL = 'test/**/*.test.ts';
const PROJECTS: TestProjectConfiguration[] = [
  { extends: true, test: { name: 'parallel', include: [ALL], exclude: [...ALONE, ...SPYING] } },
  { extends: true, test: { name: 'spying', include: SPYING, isolate: true } },
  { extends: true, test: { name: 'alone', include: ALONE, maxWorkers: 1, sequence: { groupOrder: 1 } } },
];

const WORKER_FLAGS = [
  // Most tests are too short to repay the compiler for inlining, or for compiling a function again.
  '--no-turbo-inlining',
  '--no-flush-bytecode',
  // Every core already has a worker, so parallel garbage collection only costs CPU. A large heap needs less of it.
  '--single-threaded-gc',
  '--min-semi-space-size=32',
  '--max-semi-space-size=32',
  '--initial-heap-size=400',
];

/** Ends a test that hangs. It says nothing about speed, and leaves room for a machine that is several times slower. */
const HANG_MS = 240_000;

/** Starts the files with real processes first. They take longest, and one that starts last leaves the other worker idle. */
class LongestFirst extends BaseSequencer {
  override async sort(files: TestSpecification[]): Promise<TestSpecification[]> {
    const rank = ({ moduleId }: TestSpecification): number => (/\/test\/(e2e|chaos)\//.test(moduleId) ? 0 : 1);
    return (await super.sort(files)).toSorted((a, b) => rank(a) - rank(b));
  }
}

export default defineConfig(({ mode }) => ({
  test: {
    ...(mode === 'test' ? { projects: PROJECTS } : { include: [ALL], exclude: EXCLUDED[mode] ?? [] }),
    tags: [{ name: 'slow', description: 'Runs in `npm run test:full` instead of `npm test`.' }],
    // Keeps the AWS SDK from the metadata address of a cloud's host. Child processes inherit the variable.
    env: { AWS_EC2_METADATA_DISABLED: 'true', XDG_STATE_HOME: join(import.meta.dirname, '.tmp/state') },
    runner: './test/support/tier-runner.ts',
    sequence: { sequencer: LongestFirst },
    testTimeout: HANG_MS,
    hookTimeout: HANG_MS,
    // A test on real processes starts several nodes, so more workers would overload a small machine.
    maxWorkers: 2,
    // The slow tier measures memory, and so keeps the defaults.
    execArgv: mode in EXCLUDED ? WORKER_FLAGS : [],
    // Sharing loaded modules halves the cost of small files. Tests must restore any global state they change.
    isolate: false,
    // Keeps transformed modules between runs, keyed by their content. `npx vitest --clearCache` deletes them.
    fsModuleCache: true,
    coverage: { include: ['src/**/*.ts'], exclude: ['src/kv/console/**'], reporter: ['text-summary', 'html'] },
  },
}));
