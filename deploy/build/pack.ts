/**
 * Packs the current build. Writes the server's package, its software bill of materials (SBOM), the client's package and
 * `SHA256SUMS` to the directory in the first argument. `--wheel` adds the Python library, which needs `PYTHON` with pip.
 */
import { execFileSync } from 'node:child_process';
import { createHash } from 'node:crypto';
import { cpSync, existsSync, mkdirSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join, posix, resolve } from 'node:path';
import { gunzipSync, gzipSync } from 'node:zlib';
import root from '../../package.json' with { type: 'json' };
import { bundledPackages } from './licenses.ts';

const ROOT = join(import.meta.dirname, '../..');
const OUT = resolve(process.argv[2] ?? 'release');
const STAGING = mkdtempSync(join(tmpdir(), 'quorate-pack-'));

/** The README and what it links to. The project has no web site, so a reader of the package has no other copy. */
const DOCUMENTS = ['README.md', 'CHANGELOG.md', 'CONTRIBUTING.md', 'SECURITY.md', 'LICENSE', 'docs', 'examples'];

/** The fields of a CycloneDX document that are used here. A `bom-ref` is `name@version`. */
interface Sbom {
  components: { 'bom-ref': string; scope: string; properties: { name: string; value: string }[] }[];
}

const npm = (cwd: string, ...args: string[]): string =>
  execFileSync('npm', [...args, '--offline', '--loglevel=error'], { cwd, encoding: 'utf8', maxBuffer: 2 ** 26 });
const writeJson = (path: string, value: unknown): void => writeFileSync(path, `${JSON.stringify(value, null, 2)}\n`);

/**
 * Copies the files of a package to a new directory, and returns its path.
 * @param contents The path in the repository for each path in the package.
 */
function stage(name: string, contents: Record<string, string>): string {
  const directory = join(STAGING, name);
  for (const [to, from] of Object.entries(contents)) cpSync(join(ROOT, from), join(directory, to), { recursive: true });
  return directory;
}

function stageServer(): string {
  const paths = ['dist', 'deploy', 'clients', ...DOCUMENTS, 'package-lock.json', '.npmrc'];
  const directory = stage('quorate', Object.fromEntries(paths.map((path) => [path, path])));
  const { packages } = JSON.parse(readFileSync(join(ROOT, 'package-lock.json'), 'utf8'));
  const { scripts, devDependencies, ...published } = root;
  writeJson(join(directory, 'package.json'), {
    ...published,
    // Package managers ignore a package's lock file. Exact versions give at least the direct dependencies that were tested.
    dependencies: Object.fromEntries(
      Object.keys(root.dependencies).map((name) => [name, packages[`node_modules/${name}`].version]),
    ),
    // Lets `quorate/embedded` find the application's client under package managers that isolate packages.
    peerDependencies: { 'quorate-client': '*' },
    peerDependenciesMeta: { 'quorate-client': { optional: true } },
  });
  // Removes the development tools from the lock file.
  npm(directory, 'install', '--package-lock-only', '--ignore-scripts');
  // pnpm fails on a dependency with an install script, unless it is part of the package. These work without their scripts.
  for (const [path, { inBundle }] of Object.entries<{ inBundle?: true }>(packages))
    if (inBundle && existsSync(join(ROOT, path))) cpSync(join(ROOT, path), join(directory, path), { recursive: true });
  return directory;
}

/** Adds the lock file, from which the production guide installs the tested versions. npm does not pack one. */
function addLockFile(tarball: string, server: string): void {
  const [archive, entry] = [join(STAGING, 'quorate.tar'), 'package/npm-shrinkwrap.json'];
  cpSync(join(server, 'package-lock.json'), join(STAGING, entry));
  writeFileSync(archive, gunzipSync(readFileSync(tarball)));
  execFileSync('tar', ['-rf', archive, '-C', STAGING, entry]);
  writeFileSync(tarball, gzipSync(readFileSync(archive)));
}

/** The client's README is its page in `docs/`. The package has no other page, so links to them become their paths. */
function stageClient(): string {
  const directory = stage('quorate-client', { '.': 'dist/kv/client', LICENSE: 'LICENSE' });
  const page = readFileSync(join(ROOT, 'docs/applications/client.md'), 'utf8').replaceAll(
    /\[([^\]]+)\]\((?!#|https:)([^)]+)\)/g,
    (_, text, link) => `${text} (\`${posix.join('docs/applications', link)}\`)`,
  );
  const note =
    "Paths on this page are in Quorate's repository. The server's package, `quorate`, also contains `docs/` and `examples/`.";
  writeFileSync(join(directory, 'README.md'), `${page.trimEnd()}\n\n${note}\n`);
  return directory;
}

/** Returns the wheel's name. */
function buildWheel(): string {
  const directory = stage('python', { '.': 'clients/python', LICENSE: 'LICENSE' });
  const pip = ['-m', 'pip', 'wheel', '--quiet', '--no-deps', `--wheel-dir=${OUT}`, directory];
  execFileSync(process.env['PYTHON'] ?? 'python3', pip, { stdio: 'inherit' });
  return `quorate_client-${root.version}-py3-none-any.whl`;
}

const sbomOf = (directory: string): Sbom =>
  JSON.parse(npm(directory, 'sbom', '--sbom-format=cyclonedx', '--sbom-type=application', '--package-lock-only'));

/** Adds and marks the packages that are bundled into `dist/`. To npm, most of them are development tools. */
function withBundled(sbom: Sbom): Sbom {
  const bundled = ['dist/kv/lib', 'dist/kv/client', 'dist/console', 'dist/leveldb'].flatMap(bundledPackages);
  const properties = [{ name: 'cdx:npm:package:bundled', value: 'true' }];
  const installedOnly = sbom.components.filter((component) => !bundled.includes(component['bom-ref']));
  const marked = sbomOf(ROOT)
    .components.filter((component) => bundled.includes(component['bom-ref']))
    .map((component) => ({ ...component, scope: 'required', properties }));
  return { ...sbom, components: [...installedOnly, ...marked] };
}

const sha256 = (name: string): string =>
  createHash('sha256')
    .update(readFileSync(join(OUT, name)))
    .digest('hex');

try {
  mkdirSync(OUT, { recursive: true });
  const server = stageServer();
  npm(OUT, 'pack', server, stageClient());
  addLockFile(join(OUT, `quorate-${root.version}.tgz`), server);
  const sbom = `quorate-${root.version}.cdx.json`;
  writeJson(join(OUT, sbom), withBundled(sbomOf(server)));
  const files = [`quorate-${root.version}.tgz`, `quorate-client-${root.version}.tgz`, sbom];
  if (process.argv.includes('--wheel')) files.push(buildWheel());
  writeFileSync(join(OUT, 'SHA256SUMS'), files.map((name) => `${sha256(name)}  ${name}\n`).join(''));
  for (const name of [...files, 'SHA256SUMS']) console.log(join(OUT, name));
} finally {
  rmSync(STAGING, { recursive: true });
}
