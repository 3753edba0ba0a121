/**
 * Bundles the client as ESM, as CommonJS and for browsers, next to the declarations that `tsc` has emitted. Its
 * libraries are included, because those of axios fail in an application that is itself bundled as ESM.
 */
import { readdirSync, readFileSync } from 'node:fs';
import { join } from 'node:path';
import { type BuildOptions, build, type Plugin } from 'esbuild';
import { writeChanged } from './write-changed.js';

const ROOT = join(import.meta.dirname, '..');
const DIST = join(ROOT, 'dist');

const browserTransport: Plugin = {
  name: 'browser-transport',
  setup: ({ onResolve }) =>
    onResolve({ filter: /^\.\/node\.js$/ }, ({ resolveDir }) => ({ path: join(resolveDir, 'browser.ts') })),
};

const VARIANTS: readonly BuildOptions[] = [
  {
    outfile: 'dist/kv/client/index.js',
    platform: 'node',
    format: 'esm',
    // Bundled CommonJS libraries call `require` for built-in modules.
    banner: { js: 'const require = process.getBuiltinModule;' },
  },
  { outfile: 'dist/cjs/client/index.js', platform: 'node', format: 'cjs' },
  {
    outfile: 'dist/kv/client/browser.js',
    platform: 'browser',
    format: 'esm',
    inject: ['deploy/buffer-shim.ts'],
    plugins: [browserTransport],
  },
];

/** Returns the licenses of the packages that these files belong to. */
function licensesOf(files: readonly string[]): string {
  const packages = new Set(files.flatMap((file) => file.match(/^.*node_modules\/(?:@[^/]+\/)?[^/]+/) ?? []));
  const notices = [...packages].sort().map((directory) => {
    const names = readdirSync(join(ROOT, directory));
    const file = names.find((name) => /^licen[sc]e/i.test(name)) ?? names.find((name) => /^readme/i.test(name));
    return `=== ${directory} ===\n\n${readFileSync(join(ROOT, directory, file ?? 'package.json'), 'utf8')}`;
  });
  return notices.join('\n');
}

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
writeChanged(join(DIST, 'kv/client/THIRD-PARTY-LICENSES.txt'), licensesOf(inputs));

// TypeScript takes the format of a declaration from the nearest package.json, so CommonJS needs its own copy.
for (const path of readdirSync(join(DIST, 'kv'), { recursive: true, encoding: 'utf8' })) {
  if (/^(client|api)\b.*\.d\.ts$/.test(path))
    writeChanged(join(DIST, 'cjs', path), readFileSync(join(DIST, 'kv', path)));
}
writeChanged(join(DIST, 'cjs/package.json'), '{ "type": "commonjs" }\n');
