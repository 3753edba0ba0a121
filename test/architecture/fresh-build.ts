/** Before all tests: says aloud that the program which some of them start is not what the sources say. `npm test` builds first. */
import { readdirSync, statSync } from 'node:fs';
import { join } from 'node:path';
import { PROGRAM } from '../e2e/support/program.js';

const SRC = join(import.meta.dirname, '..', '..', 'src');

/** The sources in `folder`, by their paths in it, that were written after `program` was last built; all, if it never was. */
export function newerThanBuild(folder: string, program: string): string[] {
  const files = readdirSync(folder, { recursive: true, encoding: 'utf8' }).filter((name) => name.endsWith('.ts'));
  // The compiler writes only what has changed, but every build ends by making the program executable, which sets its ctime.
  const builtMs = statSync(program, { throwIfNoEntry: false })?.ctimeMs ?? 0;
  return files.filter((name) => statSync(join(folder, name)).mtimeMs > builtMs);
}

export default function setup(): void {
  if (process.env['E2E_PROGRAM'] !== undefined) return;
  const newer = newerThanBuild(SRC, PROGRAM);
  if (newer.length > 0)
    console.error(
      `dist is older than src (${newer.slice(0, 3).join(', ')}): tests of the program test the old one; npm run build`,
    );
}
