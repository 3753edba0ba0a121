/** Runs the command line of this process. `launcher.ts` loads it. */

import { exitOnStdoutError } from './common/output.js';
import { terminateWithNpm } from './common/stop-signals.js';
import { run } from './program.js';

process.stdout.on('error', exitOnStdoutError);

// A node must keep running when its diagnostics cannot be written, for example on a full disk.
process.stderr.on('error', () => undefined);

terminateWithNpm();
process.exitCode = await run(process.argv.slice(2), process.env);
