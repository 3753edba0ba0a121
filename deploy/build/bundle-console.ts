/**
 * Bundles the web console into one HTML file. With no other files to fetch, a browser cannot combine two versions
 * during a rolling upgrade, and the node can name the only script that may run by its hash.
 */
import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import { build } from 'esbuild';
import { FOR_BROWSERS } from './browser-build.ts';
import { LICENSES_FILE, licensesOf } from './licenses.ts';
import { writeChanged } from './write-changed.ts';

const ROOT = join(import.meta.dirname, '../..');
const SOURCE = join(ROOT, 'src/kv/console');
const OUT = join(ROOT, 'dist/console');

const { outputFiles, metafile } = await build({
  ...FOR_BROWSERS,
  absWorkingDir: ROOT,
  entryPoints: [join(SOURCE, 'main.tsx'), join(SOURCE, 'styles/index.css')],
  outdir: OUT,
  bundle: true,
  minify: true,
  legalComments: 'none',
  target: 'es2023',
  loader: { '.svg': 'dataurl', '.woff2': 'dataurl' },
  metafile: true,
  write: false,
});

/** esbuild escapes `</script` and `</style`, so its output can be inlined. */
const output = (extension: string): string => outputFiles.find(({ path }) => path.endsWith(extension))!.text;

const page = `<!doctype html>
<html lang="en" spellcheck="false">
<head>
<meta charset="utf-8">
<meta name="viewport" content="width=device-width, initial-scale=1">
<title>Quorate</title>
<link rel="icon" href="data:image/svg+xml;base64,${readFileSync(join(SOURCE, 'styles/logo.svg'), 'base64')}">
<style>${output('.css')}</style>
<script type="module">${output('.js')}</script>
</head>
<body><noscript>The Quorate console needs JavaScript.</noscript></body>
</html>
`;

writeChanged(join(OUT, 'index.html'), page);
writeChanged(join(OUT, LICENSES_FILE), licensesOf(Object.keys(metafile.inputs)));
