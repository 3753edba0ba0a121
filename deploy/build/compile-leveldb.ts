/**
 * Becomes `dist/leveldb/compile.js`, which compiles the sources next to it unless their binary is up to date and loads.
 * A node imports it when it finds no binary. As a program, it exits with 1 if it cannot provide the binary.
 *
 * It prints to stderr, because it also runs within `npm pack`, whose stdout scripts read.
 */
import { execFile, spawnSync } from 'node:child_process';
import { createHash, randomUUID } from 'node:crypto';
import * as fs from 'node:fs';
import { availableParallelism } from 'node:os';
import { dirname, join } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { promisify } from 'node:util';
import { Level } from 'level';
import { syncFile } from '../../src/file-system.ts';
import { cachedBinary, packagedBinary } from './leveldb-binary.ts';

const SOURCE = join(import.meta.dirname, 'source');
const LEVELDB = 'deps/leveldb/leveldb-1.20';
/** A container can have far less memory than its host's cores suggest. */
const MAX_JOBS = 8;
const LOCK_POLL_MS = 500;

interface Platform {
  readonly compile: readonly string[];
  readonly link: readonly string[];
}

const PLATFORMS: Partial<Record<NodeJS.Platform, Platform>> = {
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
function stampOf(binary: string): string {
  const hash = createHash('sha256');
  for (const path of [binary, import.meta.filename, ...sourcesLike(/\.(cc|h)$/).map((name) => join(SOURCE, name))])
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
async function isUpToDate(binary: string): Promise<boolean> {
  try {
    if (fs.readFileSync(`${binary}.stamp`, 'utf8') !== stampOf(binary)) return false;
    await load(binary);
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
  throw new Error(`found no C++ compiler (tried ${names.join(', ')}); install one, such as g++`);
}

/** Returns the path in the package if this user may write there, and else the one in the user's cache. */
function writableBinary(): string {
  const problems: string[] = [];
  for (const path of [() => packagedBinary(import.meta.dirname), cachedBinary]) {
    try {
      fs.mkdirSync(dirname(path()), { recursive: true });
      fs.accessSync(dirname(path()), fs.constants.W_OK);
      return path();
    } catch (error) {
      problems.push((error as Error).message);
    }
  }
  throw new Error(
    `found no place for the binary (${problems.join('; ')}); as the package's owner, run: node "${import.meta.filename}"`,
  );
}

/**
 * Waits until no other process compiles in the directory, and returns the lock. The nodes of a host often start together.
 * An empty database serves as the lock, because the kernel releases it if its holder is killed.
 */
async function lock(scratch: string): Promise<Level> {
  for (let isFirst = true; ; isFirst = false) {
    const db = new Level(join(scratch, 'lock'));
    try {
      await db.open();
      return db;
    } catch (error) {
      if ((error as { cause?: { code?: string } }).cause?.code !== 'LEVEL_LOCKED') throw (error as Error).cause;
    }
    if (isFirst) console.error('waiting for another process to compile the patched LevelDB');
    await sleep(LOCK_POLL_MS);
  }
}

async function compile(compiler: readonly string[], platform: Platform, binary: string): Promise<void> {
  const scratch = join(dirname(binary), '.compiling');
  await using _ = await lock(scratch);
  if (await isUpToDate(binary)) return;
  console.error('compiling the patched LevelDB, which takes up to a minute');
  const objects = join(scratch, 'objects');
  // The compilers of a process that was killed can still be writing to its directory.
  const own = join(objects, randomUUID());
  fs.mkdirSync(own, { recursive: true });
  try {
    const units = sourcesLike(/\.cc$/).map((source, i) => ({ source, object: join(own, `${i}.o`) }));
    const queue = units.values();
    const workers = Array.from({ length: Math.min(availableParallelism(), MAX_JOBS) }, async () => {
      for (const { source, object } of queue)
        await run([...compiler, ...FLAGS, ...platform.compile, ...flagsFor(source), '-c', source, '-o', object]);
    });
    // After a failure the directory is removed, so no compiler may still be writing to it.
    await Promise.allSettled(workers);
    await Promise.all(workers);
    // Overwriting the binary in place would crash the nodes that have loaded it.
    const unfinished = join(own, 'unfinished.node');
    await run([...compiler, ...units.map(({ object }) => object), ...platform.link, '-o', unfinished]);
    await load(unfinished);
    // A binary that a power failure has cut short would crash every node that loads it.
    await syncFile(unfinished);
    fs.renameSync(unfinished, binary);
    fs.writeFileSync(`${binary}.stamp`, stampOf(binary));
  } finally {
    fs.rmSync(objects, { recursive: true, force: true });
  }
}

/** @throws with the cause and what to do about it */
export async function provideBinary(): Promise<void> {
  if (await isUpToDate(packagedBinary(import.meta.dirname))) return;
  const platform = PLATFORMS[process.platform];
  if (platform === undefined) throw new Error('it exists only for Linux and macOS, so use WSL or the container image');
  await compile(findCompiler(), platform, writableBinary());
}

if (import.meta.main) {
  await provideBinary().catch((error: Error) => {
    console.error(`cannot build the patched LevelDB: ${error.message}`);
    console.error("'quorate node' needs it; 'quorate dev' and embedded clusters run without it");
    process.exitCode = 1;
  });
}
