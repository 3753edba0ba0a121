/**
 * Bundles the client as ESM, as CommonJS and for browsers, next to the declarations that `tsc` has emitted. Its
 * libraries are included, because those of axios fail in an application that is itself bundled as ESM.
 */
import { readdirSync, readFileSync } from 'node:fs';
import { join } from 'node:path';
import { type BuildOptions, build } from 'esbuild';
import { FOR_BROWSERS } from './browser-build.js';
import { LICENSES_FILE, licensesOf } from './licenses.js';
import { writeChanged } from './write-changed.js';

const ROOT = join(import.meta.dirname, '../..');
const DIST = join(ROOT, 'dist');

const VARIANTS: readonly BuildOptions[] = [
  {
    outfile: 'dist/kv/client/index.js',
    platform: 'node',
    format: 'esm',
    // Bundled CommonJS libraries call `require` for built-in modules.
    banner: { js: 'const require = process.getBuiltinModule;' },
  },
  { outfile: 'dist/cjs/client/index.js', platform: 'node', format: 'cjs' },
  { outfile: 'dist/kv/client/browser.js', ...FOR_BROWSERS },
];

const results = await Promise.all(
  VARIANTS.map((variant) =>
    build({
      ...variant,
      absWorkingDir: ROOT,
      entryPoints: ['src/kv/client/index.ts'],
      bundle: true,
      target: 'es2022',
      metafile: true,
      write: false,
    }),
  ),
);
for (const { path, contents } of results.flatMap(({ outputFiles }) => outputFiles)) writeChanged(path, contents);
const inputs = results.flatMap(({ metafile }) => Object.keys(metafile.inputs));
writeChanged(join(DIST, 'kv/client', LICENSES_FILE), licensesOf(inputs));

// TypeScript takes the format of a declaration from the nearest package.json, so CommonJS needs its own copy.
for (const path of readdirSync(join(DIST, 'kv'), { recursive: true, encoding: 'utf8' })) {
  if (/^(client|api)\b.*\.d\.ts$/.test(path))
    writeChanged(join(DIST, 'cjs', path), readFileSync(join(DIST, 'kv', path)));
}
writeChanged(join(DIST, 'cjs/package.json'), '{ "type": "commonjs" }\n');
