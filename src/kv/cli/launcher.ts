#!/usr/bin/env node
/**
 * The `quorate` executable: tunes the runtime for `quorate node`, then loads the program. It is built as CommonJS,
 * because loading an ES module starts libuv's thread pool, whose size is fixed from then on. As PID 1, it also does
 * the work of an init process.
 */
import manifest from '../../../package.json' with { type: 'json' };
import { exitOnUnhandledSignals, runAsInit } from './node/pid-1.ts';
import { tuneRuntime } from './node/runtime-flags.ts';

/** Global options, each of which has a value, may precede the command. */
const command = process.argv
  .slice(2)
  .find((arg, i, args) => !arg.startsWith('-') && !/^-[^=]+$/.test(args[i - 1] ?? ''));

/**
 * Node.js loads its implementation of `fetch` when one of these globals is first read, which takes about a tenth of a short
 * command's time. The program uses none of them, but axios reads them as it loads, and works without them.
 */
function removeFetch(): void {
  for (const name of ['fetch', 'FormData', 'Request', 'Response']) Reflect.deleteProperty(globalThis, name);
}

const oldestNode = manifest.engines.node.replace('>=', '');
const rankOf = (version: string): number => 1_000 * Number.parseInt(version, 10) + Number(version.split('.')[1]);

if (rankOf(process.versions.node) < rankOf(oldestNode)) {
  console.error(`quorate: needs Node.js ${oldestNode} or newer, but this is ${process.versions.node}`);
  process.exitCode = 1;
} else if (command === 'node' && process.pid === 1) {
  runAsInit();
} else {
  if (command === 'node') tuneRuntime();
  else removeFetch();
  if (process.pid === 1) exitOnUnhandledSignals();
  void import('./main.ts');
}
