/** Runs the command line of this process. `launcher.ts` loads it. */

import { exitOnStdoutError } from './common/output.ts';
import { terminateWithNpm } from './common/stop-signals.ts';
import { run } from './program.ts';

process.stdout.on('error', exitOnStdoutError);

// A node must keep running when its diagnostics cannot be written, for example on a full disk.
process.stderr.on('error', () => undefined);

terminateWithNpm();
process.exitCode = await run(process.argv.slice(2), process.env);
