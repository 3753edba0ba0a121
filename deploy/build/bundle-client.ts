/**
 * Makes `dist/kv/client` the package `quorate-client`, with bundles for ESM, CommonJS and browsers. Its
 * libraries are included, because those of axios fail in an application that is itself bundled as ESM.
 */
import { existsSync, realpathSync, rmSync, symlinkSync } from 'node:fs';
import { join, relative } from 'node:path';
import { type BuildOptions, build } from 'esbuild';
import root from '../../package.json' with { type: 'json' };
import { FOR_BROWSERS } from './browser-build.js';
import { LICENSES_FILE, licensesOf } from './licenses.js';
import { writeChanged } from './write-changed.js';

const ROOT = join(import.meta.dirname, '../..');
const PACKAGE = join(ROOT, 'dist/kv/client');

const VARIANTS: readonly BuildOptions[] = [
  {
    outfile: 'dist/kv/client/index.js',
    platform: 'node',
    format: 'esm',
    // Bundled CommonJS libraries call `require` for built-in modules.
    banner: { js: 'const require = process.getBuiltinModule;' },
  },
  { outfile: 'dist/kv/client/cjs/index.js', platform: 'node', format: 'cjs' },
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
writeChanged(join(PACKAGE, LICENSES_FILE), licensesOf(inputs));

const { version, license, type, engines, main, exports } = root;
const manifest = {
  name: 'quorate-client',
  description: 'The client for Quorate, a sharded, strongly consistent key-value store',
  ...{ version, license, type, engines, main },
  sideEffects: false,
  exports: { '.': exports['.'], './package.json': './package.json' },
};
writeChanged(join(PACKAGE, 'package.json'), `${JSON.stringify(manifest, null, 2).replaceAll('/dist/kv/client', '')}\n`);
writeChanged(join(PACKAGE, 'cjs/package.json'), '{ "type": "commonjs" }\n');

// The examples, and programs that users try in a checkout, import the client by the name of its package.
const modules = realpathSync(join(ROOT, 'node_modules'));
const link = join(modules, manifest.name);
if (!existsSync(link) || realpathSync(link) !== realpathSync(PACKAGE)) {
  rmSync(link, { recursive: true, force: true });
  symlinkSync(relative(modules, PACKAGE), link, 'junction');
}
