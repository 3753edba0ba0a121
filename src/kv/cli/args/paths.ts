/** Expands `~` in the arguments that name a file or a directory. A shell does not do so in `--dir=~/x`, or in quotes. */
import { expandHome } from '../../config/home-path.ts';
import { UsageError } from '../common/errors.ts';

/** yargs stores a flag under two names, such as `key-file` and `keyFile`. */
const PATH_ARGUMENT = /^(?:ca|config|data|dir|directory|file|out|session|target|(?:from|to)-?(?:ca|cert|key)|.+file)$/i;

/** yargs middleware that changes the arguments in place. */
export function expandPaths(args: Record<string, unknown>): void {
  for (const [name, value] of Object.entries(args)) {
    if (typeof value !== 'string' || !PATH_ARGUMENT.test(name)) continue;
    try {
      args[name] = expandHome(value);
    } catch (error) {
      throw new UsageError((error as Error).message);
    }
  }
}
