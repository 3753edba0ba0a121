/**
 * Expands `~` in a path that no shell has seen, as in a configuration file or in `--data-dir=~/x`. Taken literally, the
 * path would lead to a directory named `~` below the current one, where nobody looks for the data.
 */
import { existsSync } from 'node:fs';
import { homedir } from 'node:os';
import { isAbsolute, join, resolve } from 'node:path';

const HOME = /^~(?:$|[/\\])/;
/** The home of another user, or a variable of a Unix or Windows shell. */
const OTHER_SHELL_SYNTAX = /^(?:~|\$[{(\w]|%\w+%)/;

/** @throws if the path begins with other shell syntax, or if a file exists under its literal name */
export function expandHome(path: string): string {
  if (!OTHER_SHELL_SYNTAX.test(path)) return path;
  const literal = `for a file of that name in the current directory, write ./${path}`;
  if (!HOME.test(path)) throw new Error(`${path} is not expanded, so write the full path; ${literal}`);
  if (!isAbsolute(homedir())) throw new Error(`${path} cannot be expanded, because HOME is not an absolute path`);
  const expanded = join(homedir(), path.slice(1));
  // A node would otherwise start with an empty directory, as if it had lost its data.
  if (existsSync(path)) throw new Error(`${path} means ${expanded}, but ${resolve(path)} exists: move it; ${literal}`);
  return expanded;
}
