/** Forces garbage collection in memory-retention tests, without requiring `--expose-gc` on the command line. */
import { setFlagsFromString } from 'node:v8';
import { runInNewContext } from 'node:vm';

setFlagsFromString('--expose-gc');

/** Runs a full collection. V8 exposes `gc` to every context created after the flag is set. */
export const collectGarbage = runInNewContext('gc') as () => void;
