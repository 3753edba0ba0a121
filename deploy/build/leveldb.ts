/**
 * `npm run build:leveldb`: builds `level` with leveldb.patch into `dist/leveldb/`, where nodes look for it. It needs a
 * C++17 compiler (`CXX`, default `c++`) and `patch`, downloads nothing and leaves `node_modules` unchanged.
 *
 * The output includes the binding's JavaScript. The installed copy can be tied to only one binary per process, and in an
 * application that embeds a cluster, that choice belongs to the application.
 */
import { execFile } from 'node:child_process';
import { createHash } from 'node:crypto';
import { cpSync, existsSync, mkdtempSync, readFileSync, renameSync, rmSync } from 'node:fs';
import { createRequire } from 'node:module';
import { availableParallelism, tmpdir } from 'node:os';
import { dirname, join } from 'node:path';
import { promisify } from 'node:util';
import { build } from 'esbuild';
import { LICENSES_FILE, licensesOf } from './licenses.js';
import { writeChanged } from './write-changed.js';

const ROOT = join(import.meta.dirname, '../..');
const OUT = join(ROOT, 'dist/leveldb');
const PATCH = join(import.meta.dirname, 'leveldb.patch');
const CXX = process.env['CXX'] || 'c++';

const require = createRequire(import.meta.url);
const directoryOf = (name: string): string => dirname(require.resolve(`${name}/package.json`));
const PACKAGE = directoryOf('classic-level');
const LEVELDB = 'deps/leveldb/leveldb-1.20';
const SNAPPY = 'deps/snappy/snappy';

/** The binding's loader, node-gyp-build, selects a binary by these names, and detects musl in the same way. */
const LIBC = existsSync('/etc/alpine-release') ? 'musl' : 'glibc';
const BINARY = join(OUT, `prebuilds/${process.platform}-${process.arch}/classic-level.${LIBC}.node`);
const STAMP = `${BINARY}.stamp`;

const PLATFORMS: Partial<Record<NodeJS.Platform, { compile: string[]; link: string[] }>> = {
  // With `-z now`, a system that lacks a symbol fails to load the binary, instead of crashing at the first call.
  linux: { compile: ['-DOS_LINUX', '-Ideps/snappy/linux'], link: ['-shared', '-pthread', '-Wl,-z,now'] },
  darwin: { compile: ['-DOS_MACOSX', '-Ideps/snappy/mac'], link: ['-bundle', '-undefined', 'dynamic_lookup'] },
};
const FLAGS = [
  ...['-std=gnu++17', '-O3', '-fPIC', '-pthread', '-fno-exceptions', '-fno-rtti', '-w'],
  // The published binding is loaded into the same process, and must not share symbols with this one.
  '-fvisibility=hidden',
  ...['-DLEVELDB_PLATFORM_POSIX', '-DSNAPPY', '-DHAVE_CONFIG_H', '-D_FILE_OFFSET_BITS=64'],
  ...['-DNODE_GYP_MODULE_NAME=classic_level', `-I${LEVELDB}`, `-I${LEVELDB}/include`, `-I${SNAPPY}`],
  ...[`-I${directoryOf('napi-macros')}`, `-I${directoryOf('node-api-headers')}/include`],
];

/** Only the file with the hardware CRC may use SSE 4.2, because only that file checks whether the processor has it. */
const flagsFor = (source: string): string[] =>
  process.arch === 'x64' && source.endsWith('port_posix_sse.cc') ? ['-msse4.2', '-DLEVELDB_PLATFORM_POSIX_SSE'] : [];

const readSource = (path: string): string => readFileSync(join(PACKAGE, path), 'utf8');

/** Returns the C++ files that the package's own build compiles on POSIX systems. */
function sourceFiles(): string[] {
  const listed = (gyp: string, pattern: RegExp, directory: string): string[] =>
    Array.from(readSource(gyp).matchAll(pattern), ([, name]) => `${directory}/${name}`);
  return [
    'binding.cc',
    ...listed('deps/leveldb/leveldb.gyp', /"leveldb-<\(ldbversion\)\/(.*\.cc)"/g, LEVELDB),
    ...listed('deps/snappy/snappy.gyp', /"snappy\/(.*\.cc)"/g, SNAPPY),
  ];
}

async function run(cwd: string, program: string, args: readonly string[]): Promise<void> {
  await promisify(execFile)(program, args, { cwd }).catch((error) => {
    if (error.code !== 'ENOENT') throw new Error(`${program} failed:\n${error.stdout}${error.stderr}`);
    throw new Error(`${program} was not found; install a C++ compiler and patch (Debian: apt install g++ patch)`);
  });
}

async function compile(scratch: string): Promise<void> {
  const platform = PLATFORMS[process.platform];
  if (platform === undefined) throw new Error(`${process.platform} is not supported`);
  for (const name of ['binding.cc', 'deps']) cpSync(join(PACKAGE, name), join(scratch, name), { recursive: true });
  await run(join(scratch, LEVELDB), 'patch', ['-p1', '-F0', '-f', '-i', PATCH]);
  const sources = sourceFiles();
  const queue = sources.values();
  const workers = Array.from({ length: availableParallelism() }, async () => {
    for (const source of queue) {
      await run(scratch, CXX, [...FLAGS, ...platform.compile, ...flagsFor(source), '-c', source, '-o', `${source}.o`]);
    }
  });
  // After a failure the directory is removed, so no compiler may still be writing to it.
  await Promise.allSettled(workers);
  await Promise.all(workers);
  await run(scratch, CXX, [...sources.map((source) => `${source}.o`), ...platform.link, '-o', 'binding.node']);
  await run(scratch, process.execPath, ['-e', "require('./binding.node')"]);
  // Overwriting the file in place would crash the nodes that have loaded it.
  cpSync(join(scratch, 'binding.node'), `${BINARY}.${process.pid}`);
  renameSync(`${BINARY}.${process.pid}`, BINARY);
}

async function bundleScripts(): Promise<void> {
  const { outputFiles, metafile } = await build({
    absWorkingDir: ROOT,
    entryPoints: [require.resolve('level')],
    bundle: true,
    platform: 'node',
    external: ['abstract-level'],
    metafile: true,
    write: false,
  });
  writeChanged(join(OUT, 'level.cjs'), outputFiles[0]!.contents);
  const licenses = [
    licensesOf([...Object.keys(metafile.inputs), 'node_modules/napi-macros']),
    `--- LevelDB, part of classic-level ---\n\n${readSource(`${LEVELDB}/LICENSE`)}`,
    `--- Snappy, part of classic-level ---\n\n${readSource(`${SNAPPY}/COPYING`)}`,
  ];
  writeChanged(join(OUT, LICENSES_FILE), licenses.join('\n'));
}

/** Hashes the binary and what it is built from. Node-API makes it independent of the version of Node.js. */
function currentStamp(): string {
  const hash = createHash('sha256');
  for (const path of [BINARY, PATCH, import.meta.filename, join(PACKAGE, 'package.json')])
    hash.update(readFileSync(path));
  return hash.digest('hex');
}

const scratch = mkdtempSync(join(tmpdir(), 'quorate-leveldb-'));
try {
  if (![BINARY, STAMP].every(existsSync) || readFileSync(STAMP, 'utf8') !== currentStamp()) {
    console.log('compiling the patched LevelDB');
    await compile(scratch);
    writeChanged(STAMP, currentStamp());
  }
  await bundleScripts();
  console.log('the patched LevelDB in dist/leveldb is up to date');
} catch (error) {
  console.error(`cannot build the patched LevelDB: ${(error as Error).message}`);
  process.exitCode = 1;
} finally {
  rmSync(scratch, { recursive: true });
}
