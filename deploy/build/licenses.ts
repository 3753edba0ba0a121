/** Collects the license texts that must accompany bundled libraries. */
import { readdirSync, readFileSync } from 'node:fs';
import { join } from 'node:path';

const ROOT = join(import.meta.dirname, '../..');

export const LICENSES_FILE = 'THIRD-PARTY-LICENSES.txt';

function noticeOf(directory: string): string {
  const files = readdirSync(directory);
  const read = (pattern: RegExp): string[] =>
    files.filter((file) => pattern.test(file)).map((file) => readFileSync(join(directory, file), 'utf8'));
  const { name, version } = JSON.parse(readFileSync(join(directory, 'package.json'), 'utf8'));
  const texts = read(/^licen[sc]e/i);
  if (texts.length === 0) throw new Error(`cannot bundle ${name}: it has no license file`);
  return [`=== ${name} ${version} ===`, ...texts, ...read(/^(copyright|third_party_)?notice/i)].join('\n\n');
}

/** Returns the licenses and notices of the packages that a bundle's input files belong to. */
export function licensesOf(inputs: readonly string[]): string {
  const packages = new Set(inputs.flatMap((file) => file.match(/^.*node_modules\/(?:@[^/]+\/)?[^/]+/) ?? []));
  return [...packages]
    .sort()
    .map((directory) => noticeOf(join(ROOT, directory)))
    .join('\n');
}

/** Returns `name@version` for each package that the bundles in a directory of the repository contain. */
export function bundledPackages(directory: string): string[] {
  const licenses = readFileSync(join(ROOT, directory, LICENSES_FILE), 'utf8');
  return [...licenses.matchAll(/^=== (\S+) (\S+) ===$/gm)].map(([, name, version]) => `${name}@${version}`);
}
