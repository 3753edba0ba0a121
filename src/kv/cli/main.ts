/** Runs the command line of this process. `launcher.ts` loads it. */

import { ExitCode } from './common/errors.js';
import { info } from './common/output.js';
import { terminateWithNpm } from './common/stop-signals.js';
import { run } from './program.js';

process.stdout.on('error', (error: NodeJS.ErrnoException) => {
  // A closed pipe (`quorate list | head`) is not a failure.
  if (error.code === 'EPIPE') process.exit();
  info(`quorate: cannot write to stdout: ${error.message}`);
  process.exit(ExitCode.Failed);
});

// A node must keep running when its diagnostics cannot be written, for example on a full disk.
process.stderr.on('error', () => undefined);

terminateWithNpm();
process.exitCode = await run(process.argv.slice(2), process.env);
