#!/usr/bin/env node
import { ExitCode } from './common/errors.js';
import { info } from './common/output.js';
/** The program `quorate`. */
import { run } from './program.js';

process.stdout.on('error', (error: NodeJS.ErrnoException) => {
  // A reader that has seen enough (`quorate list | head`) is no failure.
  if (error.code === 'EPIPE') process.exit();
  info(`quorate: the answer cannot be written: ${error.message}`);
  process.exit(ExitCode.Failed);
});

// What is said there is said beside the work: a full disk must not end a node for it (F36).
process.stderr.on('error', () => undefined);

process.exitCode = await run(process.argv.slice(2), process.env);
