/**
 * What commands print. Answers go to stdout, everything said to a person beside them to stderr. Colours only on a terminal
 * and never under NO_COLOR (no-color.org).
 */

import { once } from 'node:events';
import pc from 'picocolors';
import { type CliError, ExitCode } from './errors.js';

export type OutputFormat = 'table' | 'json' | 'yaml';
export type Colors = ReturnType<typeof pc.createColors>;

/** Not left to picocolors: it also colours pipes where `CI` or `FORCE_COLOR` is set. */
export function colorsFor(stream: NodeJS.WriteStream): Colors {
  const { NO_COLOR, TERM } = process.env;
  return pc.createColors(stream.isTTY === true && (NO_COLOR === undefined || NO_COLOR === '') && TERM !== 'dumb');
}

/** Resolves when the stream takes more, so that a slow reader is waited for and not buffered for. */
export async function write(data: string | Uint8Array): Promise<void> {
  if (!process.stdout.write(data)) await once(process.stdout, 'drain');
}

export function info(line: string): void {
  process.stderr.write(`${line}\n`);
}

export function warn(line: string): void {
  info(`${colorsFor(process.stderr).yellow('warning:')} ${line}`);
}

/** Prints `value` as JSON or YAML, or what `table` makes of it for people. */
export async function print(
  format: OutputFormat,
  value: unknown,
  table: (colors: Colors) => string | Promise<string>,
): Promise<void> {
  switch (format) {
    case 'json':
      return write(`${JSON.stringify(value, null, 2)}\n`);
    case 'yaml': {
      const { stringify } = (await import('yaml')).default;
      // Through JSON: no aliases for what occurs twice, nothing that JSON would not show. Many readers still are of YAML 1.1, where a bare no is false.
      return write(stringify(JSON.parse(JSON.stringify(value)), { lineWidth: 0, compat: 'yaml-1.1' }));
    }
    case 'table': {
      const text = await table(colorsFor(process.stdout));
      return write(text.endsWith('\n') ? text : `${text}\n`);
    }
  }
}

/**
 * Prints an answer that tells of a failure, if `failure` is one, and then ends in it. Who reads the answer may have seen enough and
 * be gone: then the program ends while it prints, and not as if all were well.
 */
export async function printAndFail(failure: CliError | null, printResult: () => Promise<void>): Promise<void> {
  process.exitCode = failure === null ? ExitCode.Ok : failure.exitCode;
  await printResult();
  if (failure !== null) throw failure;
}
