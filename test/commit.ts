/** Lets checks vary from commit to commit, while every run on the same commit is the same. */
import { spawnSync } from 'node:child_process';
import { randomInt } from 'node:crypto';

/** Returns the first 28 bits of the checked-out commit's hash. Outside a Git checkout, returns 28 random bits. */
export function commitNumber(directory = import.meta.dirname): number {
  const { status, stdout } = spawnSync('git', ['rev-parse', 'HEAD'], { cwd: directory, encoding: 'utf8' });
  return status === 0 ? Number.parseInt(stdout.slice(0, 7), 16) : randomInt(2 ** 28);
}
