/** Selects the test files that the gate runs besides `npm test`. */
import { pathsBelow } from '../test/support/repository.ts';

/** The main paths of the central features on real processes. Each entry is the start of a path. */
const MAIN_PATHS = [
  'test/e2e/access-control.',
  'test/e2e/backup.',
  'test/e2e/restore-points.',
  'test/e2e/console.',
  'test/e2e/data-commands.',
  'test/e2e/embedded.',
  'test/e2e/failover.',
  'test/e2e/http-api.',
  'test/e2e/monitoring.',
  'test/e2e/nodes.',
  'test/e2e/package.',
  'test/e2e/redis/differential.',
  'test/e2e/released-data/released-data.',
  'test/e2e/reshard.',
  'test/e2e/smoke.',
  'test/e2e/upgrade/rolling-upgrade.',
  'test/e2e/watch.',
  'test/kv/cli/main.',
];

/** Tests of sockets and TLS, which rely on details of Node.js. */
const SOCKETS = [
  'test/kv/client/axios-send.',
  'test/kv/client/endings.',
  'test/kv/auth/http.',
  'test/kv/config/tls/',
  'test/kv/server/admission/',
  'test/kv/server/http/',
  'test/kv/redis/connections.',
  'test/integration/redis/sizes.',
  'test/node-internals.',
  'test/raft/transport/',
];

/** Tests of the storage engine, which run on both builds of LevelDB. */
export const ENGINE = ['test/contract/state-engine.', 'test/kv/storage/engine/'];

/** In no share of the gate. The first needs Wine. The others take minutes, or both cores, and the gate has 25 minutes. */
const FULL_ONLY = [
  'test/e2e/platforms/platforms.',
  'test/chaos/existing.slow.',
  'test/chaos/main.slow.',
  'test/e2e/redis/extremes.',
  'test/e2e/redis/huge-collections.',
  'test/e2e/redis/widest.',
  'test/e2e/upgrade/during-reshard.',
];

/** The other test files are divided into this many shares, and the commit selects one. */
export const ROTATING_SHARES = 48;

/** Share number `index` of `count`, from 1. */
export interface Share {
  readonly index: number;
  readonly count: number;
}

/** Returns every test file's path from the repository's root, sorted. */
export function testFiles(): string[] {
  return pathsBelow('test')
    .filter((file) => file.endsWith('.test.ts'))
    .sort();
}

/** Returns every `count`th file. Files of one folder cost about the same, so this gives shares of similar duration. */
export const shareOf = (files: readonly string[], { index, count }: Share): string[] =>
  files.filter((_, position) => position % count === index - 1);

/** Throws if an entry matches no file, as after a rename. */
function matching(starts: readonly string[], files: readonly string[]): string[] {
  return starts.flatMap((start) => {
    const matches = files.filter((file) => file.startsWith(start));
    if (matches.length === 0) throw new Error(`.ci/selection.ts: no test file starts with ${start}`);
    return matches;
  });
}

/** Returns the files that run for every commit. */
export const fixedFiles = (files: readonly string[]): string[] =>
  matching([...MAIN_PATHS, ...SOCKETS, ...ENGINE], files);

export const fullOnlyFiles = (files: readonly string[]): string[] => matching(FULL_ONLY, files);

/** Returns the files that the gate runs only if the commit changes what they test, or selects their share. */
export function rotatingFiles(files: readonly string[]): string[] {
  const others = new Set([...fixedFiles(files), ...fullOnlyFiles(files)]);
  return files.filter((file) => !others.has(file));
}
