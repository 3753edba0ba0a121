/**
 * Bundles the program's own sources and the Lua engine into `dist/kv/lib/`, because loading hundreds of modules one by
 * one slows a node's startup (`npm run bench -- restart`). The output is not minified, so that stack traces stay
 * readable.
 */
import { chmodSync, readdirSync, readFileSync, rmSync } from 'node:fs';
import { join } from 'node:path';
import { type BuildOptions, build, type OutputFile, type Plugin } from 'esbuild';
import root from '../../package.json' with { type: 'json' };
import { LICENSES_FILE, licensesOf } from './licenses.ts';
import { externalPackages } from './node-build.ts';
import { writeChanged } from './write-changed.ts';

const ROOT = join(import.meta.dirname, '../..');
const OUT = join(ROOT, 'dist', 'kv', 'lib');
const BIN = join(ROOT, 'dist', 'kv', 'cli');
const DEPENDENCIES = Object.keys(root.dependencies);

/**
 * Loads the larger CommonJS libraries with `require`, which takes about half as long as `import`. To import CommonJS,
 * Node.js first scans it for the names of its exports. And axios is one file for `require`, but dozens for `import`.
 * Importing zod opens all its locales at once, which fails under a low limit on open files. Importing `node:http` reads all
 * its exports, and one of them loads the implementation of `fetch`.
 */
const requiredPackages: Plugin = {
  name: 'required-packages',
  setup({ onResolve, onLoad }) {
    const filter = /^(@opentelemetry\/.*|axios|express|node:http|pino|undici|yaml|zod)$/;
    onResolve({ filter, namespace: 'file' }, ({ path }) => ({ path, namespace: 'required' }));
    onLoad({ filter, namespace: 'required' }, ({ path }) => ({ contents: `module.exports = require('${path}');` }));
  },
};

/** Includes a module only if one of its exports is used. Otherwise an import from an `index.ts` loads its whole layer. */
const usedModulesOnly: Plugin = {
  name: 'used-modules-only',
  setup: ({ onResolve }) =>
    onResolve({ filter: /^\..*\.ts$/ }, ({ path, resolveDir }) => ({
      path: join(resolveDir, path),
      sideEffects: false,
    })),
};

const sharedClient: Plugin = {
  name: 'shared-client',
  setup: ({ onResolve }) =>
    onResolve({ filter: /\/client\/index\.ts$/ }, ({ resolveDir }) =>
      resolveDir.endsWith('embedded') ? { path: join(import.meta.dirname, 'installed-client.ts') } : undefined,
    ),
};

const LIBRARY = {
  absWorkingDir: ROOT,
  outdir: OUT,
  bundle: true,
  format: 'esm',
  platform: 'node',
  target: 'node26',
  inject: ['deploy/build/node-globals.ts'],
  // An ES module has no `require`, which `requiredPackages` needs.
  banner: { js: "const require = process.getBuiltinModule('node:module').createRequire(import.meta.url);" },
  sourcemap: true,
  sourcesContent: false,
  write: false,
} satisfies BuildOptions;

const { outputFiles, metafile } = await build({
  ...LIBRARY,
  // Workers are loaded from the same directory.
  entryPoints: {
    main: 'src/kv/cli/main.ts',
    embedded: 'src/kv/node/embedded/index.ts',
    'node-worker': 'src/kv/cli/node/node-worker.ts',
    'log-worker': 'src/raft/log/log-worker.ts',
    'script-worker': 'src/kv/redis/scripts/script-worker.ts',
  },
  // Dynamic imports become separate chunks, so that `quorate get` does not load the server.
  splitting: true,
  plugins: [sharedClient, requiredPackages, externalPackages(DEPENDENCIES)],
  metafile: true,
});

// A snapshot waits for this worker to start. With the shared chunks, that takes longer than checking 10 MiB of tables.
const tableCheckWorker = await build({
  ...LIBRARY,
  entryPoints: ['src/kv/storage/store/table-check-worker.ts'],
  plugins: [usedModulesOnly, requiredPackages, externalPackages(DEPENDENCIES)],
});

const bundledProgram: Plugin = {
  name: 'bundled-program',
  setup: ({ onResolve }) => onResolve({ filter: /\/main\.ts$/ }, () => ({ path: '../lib/main.js', external: true })),
};

const launcher = await build({
  absWorkingDir: ROOT,
  entryPoints: { main: 'src/kv/cli/launcher.ts' },
  outdir: BIN,
  bundle: true,
  format: 'cjs',
  platform: 'node',
  // An old Node.js must get as far as the check of its version.
  target: 'node14',
  plugins: [bundledProgram, externalPackages(DEPENDENCIES)],
  write: false,
});

/** The sources start their worker threads from `.ts` files. In the bundle, all of them are in one folder. */
const withBundledWorkers = ({ path, text }: OutputFile): Pick<OutputFile, 'path' | 'contents'> => ({
  path,
  contents: Buffer.from(text.replaceAll(/"[\w./]+\/([\w-]+-worker)\.ts"(?=, import\.meta\.url)/g, '"./$1.js"')),
});

function replaceFiles(directory: string, files: readonly Pick<OutputFile, 'path' | 'contents'>[]): void {
  for (const { path, contents } of files) writeChanged(path, contents);
  const made = new Set(files.map(({ path }) => path));
  for (const path of readdirSync(directory).map((name) => join(directory, name)))
    if (!made.has(path)) rmSync(path, { recursive: true, force: true });
}

const licenses = { path: join(OUT, LICENSES_FILE), contents: Buffer.from(licensesOf(Object.keys(metafile.inputs))) };
// The Lua engine loads these from the directory of its module.
const engineFiles = ['redis_lua.mjs', 'redis_lua.wasm'].map((name) => ({
  path: join(OUT, name),
  contents: readFileSync(join(ROOT, 'node_modules/lua-redis-wasm/dist', name)),
}));
replaceFiles(OUT, [licenses, ...engineFiles, ...outputFiles.map(withBundledWorkers), ...tableCheckWorker.outputFiles]);
const commonJs = { path: join(BIN, 'package.json'), contents: Buffer.from('{ "type": "commonjs" }\n') };
replaceFiles(BIN, [commonJs, ...launcher.outputFiles]);
chmodSync(join(BIN, 'main.js'), 0o755);
