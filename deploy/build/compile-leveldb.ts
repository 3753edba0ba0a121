/**
 * Becomes `dist/leveldb/compile.js`, which compiles the sources next to it unless their binary is up to date and loads.
 * It needs only Node.js and a C++23 compiler, and exits with 1 if it cannot provide the binary.
 *
 * It prints to stderr, because it also runs within `npm pack`, whose stdout scripts read.
 */
import { execFile, spawnSync } from 'node:child_process';
import { createHash } from 'node:crypto';
import * as fs from 'node:fs';
import { availableParallelism, tmpdir } from 'node:os';
import { dirname, join } from 'node:path';
import { promisify } from 'node:util';

const SOURCE = join(import.meta.dirname, 'source');
const LEVELDB = 'deps/leveldb/leveldb-1.20';
/** A container can have far less memory than its host's cores suggest. */
const MAX_JOBS = 8;

/** The binding's loader, node-gyp-build, selects a binary by these names, and detects musl in the same way. */
const LIBC = fs.existsSync('/etc/alpine-release') ? 'musl' : 'glibc';
const BINARY = join(import.meta.dirname, `prebuilds/${process.platform}-${process.arch}/classic-level.${LIBC}.node`);
const STAMP = `${BINARY}.stamp`;

const PLATFORMS: Partial<Record<NodeJS.Platform, { compile: string[]; link: string[] }>> = {
  // With `-z now`, a system that lacks a symbol fails to load the binary, instead of crashing at the first call.
  linux: { compile: ['-DOS_LINUX', '-Ideps/snappy/linux'], link: ['-shared', '-pthread', '-Wl,-z,now'] },
  darwin: { compile: ['-DOS_MACOSX', '-Ideps/snappy/mac'], link: ['-bundle', '-undefined', 'dynamic_lookup'] },
};
const FLAGS = [
  ...['-std=gnu++23', '-O3', '-fPIC', '-pthread', '-fno-exceptions', '-fno-rtti', '-w'],
  // The published binding is loaded into the same process, and must not share symbols with this one.
  '-fvisibility=hidden',
  ...['-DLEVELDB_PLATFORM_POSIX', '-DSNAPPY', '-DHAVE_CONFIG_H', '-D_FILE_OFFSET_BITS=64'],
  ...['-DNODE_GYP_MODULE_NAME=classic_level', `-I${LEVELDB}`, `-I${LEVELDB}/include`, '-Ideps/snappy/snappy', '-I.'],
];

/** Only the file with the hardware CRC may use SSE 4.2, because only that file checks whether the processor has it. */
const flagsFor = (source: string): string[] =>
  process.arch === 'x64' && source.endsWith('port_posix_sse.cc') ? ['-msse4.2', '-DLEVELDB_PLATFORM_POSIX_SSE'] : [];

const sourcesLike = (pattern: RegExp): string[] =>
  fs
    .readdirSync(SOURCE, { recursive: true, encoding: 'utf8' })
    .filter((path) => pattern.test(path))
    .sort();

/** Hashes the binary and what it is built from. Node-API makes it independent of the version of Node.js. */
function currentStamp(): string {
  const hash = createHash('sha256');
  for (const path of [BINARY, import.meta.filename, ...sourcesLike(/\.(cc|h)$/).map((name) => join(SOURCE, name))])
    hash.update(fs.readFileSync(path));
  return hash.digest('hex');
}

async function run([program, ...args]: readonly string[]): Promise<void> {
  await promisify(execFile)(program!, args, { cwd: SOURCE }).catch((error) => {
    throw new Error(`${program} failed:\n${error.stderr || error.message}`);
  });
}

/** Uses another process, because a damaged binary can crash the process that loads it. */
const load = (binary: string): Promise<void> =>
  run([process.execPath, '-e', 'process.dlopen({ exports: {} }, process.argv[1])', binary]);

/** A binary that a package brought along can have the right stamp, and still need a newer C library. */
async function isUpToDate(): Promise<boolean> {
  try {
    if (fs.readFileSync(STAMP, 'utf8') !== currentStamp()) return false;
    await load(BINARY);
    return true;
  } catch {
    return false;
  }
}

/** Returns the compiler's command line. As for make, `CXX` may have several words, such as `ccache g++`. */
function findCompiler(): string[] {
  const names = process.env['CXX']?.trim() ? [process.env['CXX'].trim()] : ['c++', 'g++', 'clang++'];
  const found = names
    .map((name) => name.split(/\s+/))
    .find(([program, ...args]) => spawnSync(program!, [...args, '--version']).status === 0);
  if (found !== undefined) return found;
  throw new Error(
    `found no C++ compiler (tried ${names.join(', ')}); install one, such as g++, and run: node "${import.meta.filename}"`,
  );
}

async function compile(): Promise<void> {
  const platform = PLATFORMS[process.platform];
  if (platform === undefined) throw new Error('it exists only for Linux and macOS');
  const compiler = findCompiler();
  fs.mkdirSync(dirname(BINARY), { recursive: true });
  // Fails before the long part if the package belongs to another user.
  fs.accessSync(dirname(BINARY), fs.constants.W_OK);
  console.error('compiling the patched LevelDB, which takes up to a minute');
  const scratch = fs.mkdtempSync(join(tmpdir(), 'quorate-leveldb-'));
  // Overwriting the binary in place would crash the nodes that have loaded it.
  const unfinished = `${BINARY}.${process.pid}`;
  try {
    const units = sourcesLike(/\.cc$/).map((source, i) => ({ source, object: join(scratch, `${i}.o`) }));
    const queue = units.values();
    const workers = Array.from({ length: Math.min(availableParallelism(), MAX_JOBS) }, async () => {
      for (const { source, object } of queue)
        await run([...compiler, ...FLAGS, ...platform.compile, ...flagsFor(source), '-c', source, '-o', object]);
    });
    // After a failure the directory is removed, so no compiler may still be writing to it.
    await Promise.allSettled(workers);
    await Promise.all(workers);
    await run([...compiler, ...units.map(({ object }) => object), ...platform.link, '-o', unfinished]);
    await load(unfinished);
    fs.renameSync(unfinished, BINARY);
    fs.writeFileSync(STAMP, currentStamp());
  } finally {
    for (const path of [scratch, unfinished]) fs.rmSync(path, { recursive: true, force: true });
  }
}

try {
  if (!(await isUpToDate())) await compile();
} catch (error) {
  console.error(`cannot build the patched LevelDB: ${(error as Error).message}`);
  console.error("'quorate node' needs it; 'quorate dev' and embedded clusters run without it");
  process.exitCode = 1;
}
