/** For tests of what stays in memory. V8 gives `gc` to every context that is made after the flag is set: no runner needs to pass it. */
import { setFlagsFromString } from 'node:v8';
import { runInNewContext } from 'node:vm';

setFlagsFromString('--expose-gc');

/** One major collection, at once. */
export const collectGarbage = runInNewContext('gc') as () => void;
