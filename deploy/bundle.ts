/**
 * Makes the program, `dist/kv/cli/main.js`, of the sources and their libraries. A node that starts serves nobody until it has
 * loaded them, and finding and reading them file by file took about a third of its start (`npm run bench:restart`).
 * Nothing is minified: a stack in a node's log can be read as it is.
 */
import { chmodSync, existsSync, mkdirSync, readdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { build } from 'esbuild';

const ROOT = join(import.meta.dirname, '..');
const OUT = join(ROOT, 'dist', 'kv', 'cli');

const { outputFiles } = await build({
  absWorkingDir: ROOT,
  // The log looks for its worker beside itself.
  entryPoints: { main: 'src/kv/cli/main.ts', 'log-worker': 'src/raft/log/log-worker.ts' },
  outdir: OUT,
  bundle: true,
  // What a command imports when it runs stays a file of its own: `quorate get` loads no server.
  splitting: true,
  format: 'esm',
  platform: 'node',
  target: 'node20.19',
  // These look for files in their own folders: binaries, or texts.
  external: ['@node-rs/crc32', 'classic-level', 'msgpackr', 'yargs'],
  // Libraries in CommonJS require Node's own modules.
  banner: { js: "const require = process.getBuiltinModule('node:module').createRequire(import.meta.url);" },
  sourcemap: true,
  sourcesContent: false,
  write: false,
});

// `npx quorate` may build while nodes start from here: what has not changed is not touched.
mkdirSync(OUT, { recursive: true });
for (const { path, contents } of outputFiles)
  if (!existsSync(path) || !readFileSync(path).equals(contents)) writeFileSync(path, contents);
const made = new Set(outputFiles.map(({ path }) => path));
for (const path of readdirSync(OUT).map((name) => join(OUT, name)))
  if (!made.has(path)) rmSync(path, { recursive: true, force: true });
chmodSync(join(OUT, 'main.js'), 0o755);
