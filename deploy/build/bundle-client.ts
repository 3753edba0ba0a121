/** Makes `dist/kv/client` the package `quorate-client`, with builds for Node.js and browsers. */
import { join } from 'node:path';
import { type BuildOptions, build } from 'esbuild';
import root from '../../package.json' with { type: 'json' };
import { FOR_BROWSERS } from './browser-build.ts';
import { LICENSES_FILE, licensesOf } from './licenses.ts';
import { externalPackages } from './node-build.ts';
import { writeChanged } from './write-changed.ts';

const ROOT = join(import.meta.dirname, '../..');
const PACKAGE = join(ROOT, 'dist/kv/client');

const dependencies = { axios: root.dependencies.axios, 'eventsource-parser': root.dependencies['eventsource-parser'] };
/**
 * Every build uses the application's copy of the OpenTelemetry API. A copy of our own would see no active span whenever
 * the application's copy is older, and requests would silently lose their `traceparent`.
 */
const peerDependencies = { '@opentelemetry/api': '^1.0.0' };

const FOR_NODE: BuildOptions = {
  platform: 'node',
  plugins: [externalPackages(Object.keys({ ...dependencies, ...peerDependencies }))],
};

const VARIANTS: readonly BuildOptions[] = [
  { outfile: 'dist/kv/client/index.js', ...FOR_NODE, format: 'esm' },
  { outfile: 'dist/kv/client/browser.js', ...FOR_BROWSERS, external: Object.keys(peerDependencies) },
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
  ...{ version, license, type, engines, main, dependencies, peerDependencies },
  sideEffects: false,
  exports: { '.': exports['.'], './package.json': './package.json' },
};
writeChanged(join(PACKAGE, 'package.json'), `${JSON.stringify(manifest, null, 2).replaceAll('/dist/kv/client', '')}\n`);
