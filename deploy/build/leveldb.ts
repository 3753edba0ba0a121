/**
 * Writes everything of the patched LevelDB to `dist/leveldb/` except its binary: the binding's JavaScript, the C++
 * sources with leveldb.patch applied, and `compile.js`. An installed package can then compile the binary with nothing
 * but a compiler.
 *
 * The binding's JavaScript is a copy. The installed one can be tied to only one binary per process, and in an
 * application that embeds a cluster, that choice belongs to the application.
 */
import { hash } from 'node:crypto';
import { readdirSync, readFileSync, rmSync } from 'node:fs';
import { createRequire } from 'node:module';
import { dirname, join, relative } from 'node:path';
import { applyPatch, parsePatch } from 'diff';
import { build, type Plugin } from 'esbuild';
import { LICENSES_FILE, licensesOf } from './licenses.ts';
import { writeChanged } from './write-changed.ts';

const ROOT = join(import.meta.dirname, '../..');
const OUT = join(ROOT, 'dist/leveldb');
const SOURCE = join(OUT, 'source');

const require = createRequire(import.meta.url);
const directoryOf = (name: string): string => dirname(require.resolve(`${name}/package.json`));
const PACKAGE = directoryOf('classic-level');
const LEVELDB = 'deps/leveldb/leveldb-1.20';
const SNAPPY = 'deps/snappy/snappy';

const read = (...path: string[]): string => readFileSync(join(...path), 'utf8');

const filesBelow = (directory: string): string[] =>
  readdirSync(directory, { recursive: true, withFileTypes: true })
    .filter((entry) => entry.isFile())
    .map((entry) => join(entry.parentPath, entry.name));

/** Returns the headers, and the C++ files that the package's own build compiles on POSIX systems, by their new paths. */
function originalSources(): Map<string, string> {
  const listed = (gyp: string, pattern: RegExp, directory: string): string[] =>
    Array.from(read(PACKAGE, gyp).matchAll(pattern), ([, name]) => `${directory}/${name}`);
  const headers = (directory: string): string[] =>
    filesBelow(directory).flatMap((path) => (path.endsWith('.h') ? relative(directory, path) : []));
  const copies = (directory: string, names: readonly string[]): [string, string][] =>
    names.map((name) => [join(SOURCE, name), read(directory, name)]);
  const nodeApi = join(directoryOf('node-api-headers'), 'include');
  return new Map([
    ...copies(PACKAGE, [
      'binding.cc',
      ...listed('deps/leveldb/leveldb.gyp', /"leveldb-<\(ldbversion\)\/(.*\.cc)"/g, LEVELDB),
      ...listed('deps/snappy/snappy.gyp', /"snappy\/(.*\.cc)"/g, SNAPPY),
      ...headers(join(PACKAGE, 'deps')).map((name) => join('deps', name)),
    ]),
    ...copies(directoryOf('napi-macros'), ['napi-macros.h']),
    ...copies(nodeApi, headers(nodeApi)),
  ]);
}

/** Returns a hash of all that the binary is built from. */
function writeSources(): string {
  const sources = originalSources();
  for (const patch of parsePatch(read(import.meta.dirname, 'leveldb.patch'))) {
    const path = join(SOURCE, LEVELDB, patch.oldFileName!.replace(/^a\//, ''));
    const patched = applyPatch(sources.get(path) ?? '', patch);
    if (patched === false) throw new Error(`leveldb.patch does not apply to ${patch.oldFileName}`);
    sources.set(path, patched);
  }
  for (const [path, text] of sources) writeChanged(path, text);
  for (const path of filesBelow(SOURCE)) if (!sources.has(path)) rmSync(path);
  return hash('sha256', [...sources.values(), read(import.meta.dirname, 'compile-leveldb.ts')].join('')).slice(0, 16);
}

/** Replaces the binding's loader, which searches only the package. */
const ownLoader: Plugin = {
  name: 'own-loader',
  setup: ({ onLoad }) =>
    onLoad({ filter: /classic-level.binding\.js$/ }, () => ({
      contents: "module.exports = require('./leveldb-binary.ts').loadBinary(__dirname);",
      resolveDir: import.meta.dirname,
    })),
};

async function writeScripts(sourceHash: string): Promise<void> {
  const define = { SOURCE_HASH: JSON.stringify(sourceHash) };
  const options = {
    absWorkingDir: ROOT,
    bundle: true,
    platform: 'node',
    define,
    metafile: true,
    write: false,
  } as const;
  const level = await build({
    ...options,
    entryPoints: [require.resolve('level')],
    external: ['abstract-level'],
    plugins: [ownLoader],
  });
  const compile = await build({
    ...options,
    entryPoints: ['deploy/build/compile-leveldb.ts'],
    external: ['level'],
    format: 'esm',
  });
  writeChanged(join(OUT, 'level.cjs'), level.outputFiles[0]!.contents);
  writeChanged(join(OUT, 'compile.js'), compile.outputFiles[0]!.contents);
  const licenses = [
    licensesOf([...Object.keys(level.metafile.inputs), 'node_modules/napi-macros', 'node_modules/node-api-headers']),
    `--- LevelDB, part of classic-level ---\n\n${read(PACKAGE, LEVELDB, 'LICENSE')}`,
    `--- Snappy, part of classic-level ---\n\n${read(PACKAGE, SNAPPY, 'COPYING')}`,
  ];
  writeChanged(join(OUT, LICENSES_FILE), licenses.join('\n'));
}

await writeScripts(writeSources());
