#!/usr/bin/env node
/**
 * The `quorate` executable: tunes the runtime for `quorate node`, then loads the program. It is built as CommonJS,
 * because loading an ES module starts libuv's thread pool, whose size is fixed from then on.
 */
import { tuneRuntime } from './node/runtime-flags.js';

/** Global options, each of which has a value, may precede the command. */
const command = process.argv
  .slice(2)
  .find((arg, i, args) => !arg.startsWith('-') && !/^-[^=]+$/.test(args[i - 1] ?? ''));
if (command === 'node') tuneRuntime();

void import('./main.js');
