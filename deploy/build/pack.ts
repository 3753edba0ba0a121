/** Packs the current build. Writes the server's package, the client's and `SHA256SUMS` to the directory in the argument. */
import { execFile } from 'node:child_process';
import { createHash } from 'node:crypto';
import { cpSync, mkdirSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join, resolve } from 'node:path';
import { promisify } from 'node:util';
import root from '../../package.json' with { type: 'json' };

const ROOT = join(import.meta.dirname, '../..');
const OUT = resolve(process.argv[2] ?? 'release');

/**
 * Returns the file name of the package.
 * @param contents The path in the repository for each path in the package.
 */
async function pack(manifest: { name: string; version: string }, contents: Record<string, string>): Promise<string> {
  const staging = mkdtempSync(join(tmpdir(), 'quorate-pack-'));
  try {
    for (const [to, from] of Object.entries(contents)) cpSync(join(ROOT, from), join(staging, to), { recursive: true });
    writeFileSync(join(staging, 'package.json'), `${JSON.stringify(manifest, null, 2)}\n`);
    await promisify(execFile)('npm', ['pack', '--loglevel=error', staging], { cwd: OUT });
    return `${manifest.name}-${manifest.version}.tgz`;
  } finally {
    rmSync(staging, { recursive: true });
  }
}

const unmoved = (...paths: string[]) => Object.fromEntries(paths.map((path) => [path, path]));
const installedVersion = (name: string): string =>
  JSON.parse(readFileSync(join(ROOT, 'node_modules', name, 'package.json'), 'utf8')).version;

const { scripts, devDependencies, overrides, allowScripts, ...published } = root;
const server = {
  ...published,
  // The lock file does not apply to an installed package, and every node should run the versions that were tested.
  dependencies: Object.fromEntries(Object.keys(root.dependencies).map((name) => [name, installedVersion(name)])),
  // Lets `quorate/embedded` find the application's client under package managers that isolate packages.
  peerDependencies: { 'quorate-client': '*' },
  peerDependenciesMeta: { 'quorate-client': { optional: true } },
};

const client = JSON.parse(readFileSync(join(ROOT, 'dist/kv/client/package.json'), 'utf8'));

mkdirSync(OUT, { recursive: true });
const packages = await Promise.all([
  pack(server, unmoved('dist', 'deploy', 'README.md', 'CHANGELOG.md', 'LICENSE')),
  pack(client, { '.': 'dist/kv/client', LICENSE: 'LICENSE', 'README.md': 'docs/applications/client.md' }),
]);

const sha256 = (name: string): string =>
  createHash('sha256')
    .update(readFileSync(join(OUT, name)))
    .digest('hex');
writeFileSync(join(OUT, 'SHA256SUMS'), packages.map((name) => `${sha256(name)}  ${name}\n`).join(''));
for (const name of [...packages, 'SHA256SUMS']) console.log(join(OUT, name));
