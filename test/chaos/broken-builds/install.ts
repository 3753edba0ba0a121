/** Installs a broken build next to the checkout, whose own files stay unchanged. */
import { execFile } from 'node:child_process';
import { readFileSync } from 'node:fs';
import { cp, mkdir, readdir, symlink, writeFile } from 'node:fs/promises';
import { join, resolve } from 'node:path';
import { promisify } from 'node:util';
import { MUTANTS } from '../../sim/mutants/all.ts';
import { mutate, ROOT } from '../../sim/mutants/mutant.ts';
import type { BrokenBuild, Edit } from './builds.ts';

const BUNDLER = 'deploy/build/bundle.ts';
/** Copied instead of linked, because the bundler writes to the tree that holds its real path. */
const COPIED = ['package.json', 'tsconfig.json', 'src', 'deploy', 'dist'];
/** The output of the bundler, which need not be copied. */
const REBUILT = ['dist/kv/lib', 'dist/kv/cli'].map((path) => join(ROOT, path));

function editOf(edit: Edit | string): Edit {
  if (typeof edit !== 'string') return edit;
  const mutant = MUTANTS.find(({ name }) => name === edit);
  if (mutant === undefined) throw new Error(`there is no mutant ${edit}`);
  return mutant;
}

/** Returns the contents of the build's edited files, by relative path. Throws if an edit is out of date. */
export function editedFiles({ edits }: BrokenBuild): Map<string, string> {
  const files = new Map<string, string>();
  for (const edit of edits.map(editOf))
    files.set(edit.file, mutate(files.get(edit.file) ?? readFileSync(join(ROOT, edit.file), 'utf8'), edit));
  return files;
}

/**
 * Bundles the checkout's sources with the build's edits, and returns the path of the `quorate` executable. The client
 * and the console are those of the last `npm run build`.
 * @param directory must be empty or missing
 */
export async function installBrokenBuild(build: BrokenBuild, directory: string): Promise<string> {
  const files = editedFiles(build);
  await mkdir(directory, { recursive: true });
  if ((await readdir(directory)).length > 0) throw new Error(`${directory} is not empty`);
  const options = { recursive: true, dereference: true, filter: (path: string) => !REBUILT.includes(path) };
  await Promise.all(COPIED.map((path) => cp(join(ROOT, path), join(directory, path), options)));
  // On Windows, a junction needs no privilege. Other systems ignore the type.
  await symlink(join(ROOT, 'node_modules'), join(directory, 'node_modules'), 'junction');
  for (const [file, contents] of files) await writeFile(join(directory, file), contents);
  await promisify(execFile)(process.execPath, [BUNDLER], { cwd: directory });
  return resolve(directory, 'dist/kv/cli/main.js');
}
