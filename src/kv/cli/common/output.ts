/** Writes results to stdout and diagnostics to stderr. No text that passes through here can control a terminal. */

import { once } from 'node:events';
import { styleText } from 'node:util';
import { escapeControls } from '../../api/text/terminal.ts';
import { withoutPasswords } from '../../api/text/url.ts';
import { type CliError, ExitCode } from './errors.ts';

export type OutputFormat = 'table' | 'json' | 'yaml';

const STYLES = ['bold', 'dim', 'red', 'green', 'yellow', 'blue', 'magenta', 'cyan'] as const;
export type Colors = Record<(typeof STYLES)[number], (text: string) => string>;

const colorsWith = (apply: (style: keyof Colors, text: string) => string): Colors =>
  Object.fromEntries(STYLES.map((style) => [style, (text: string) => apply(style, text)])) as Colors;
export const COLORED = colorsWith((style, text) => styleText(style, text, { validateStream: false }));
export const PLAIN = colorsWith((_, text) => text);

/** Enables colors only on a terminal without `NO_COLOR`. `styleText` alone would also color pipes with `FORCE_COLOR`. */
export function colorsFor(stream: NodeJS.WriteStream): Colors {
  const { NO_COLOR, TERM } = process.env;
  return stream.isTTY && !NO_COLOR && TERM !== 'dumb' ? COLORED : PLAIN;
}

/** The sequences for bold, dim and the colors from red to cyan, and those that end them. None of them can hide text. */
// biome-ignore lint/suspicious/noControlCharactersInRegex: the sequences begin with ESC.
const STYLE = /(\x1b\[(?:[12]|22|3[1-69])m)/;

/** Escapes all control characters except those of the styles that `colorsFor` produces for the stream. */
function displayable(text: string, stream: NodeJS.WriteStream): string {
  if (colorsFor(stream) === PLAIN) return escapeControls(text);
  return text
    .split(STYLE)
    .map((part, index) => (index % 2 === 0 ? escapeControls(part) : part))
    .join('');
}

/** Writes to stdout, respecting backpressure. A file or a pipe gets the exact bytes. */
export async function write(data: string | Uint8Array): Promise<void> {
  const { stdout } = process;
  if (!stdout.write(stdout.isTTY ? displayable(Buffer.from(data).toString(), stdout) : data))
    await once(stdout, 'drain');
}

/** Messages quote arguments, which may be URLs with passwords, and stderr often ends up in a log. */
export function info(line: string): void {
  process.stderr.write(`${displayable(withoutPasswords(line), process.stderr)}\n`);
}

export function warn(line: string): void {
  info(`${colorsFor(process.stderr).yellow('warning:')} ${escapeControls(line)}`);
}

/** Ends the process after a write to stdout has failed. */
export function exitOnStdoutError(error: NodeJS.ErrnoException): void {
  // A closed pipe (`quorate list | head`) is not a failure.
  if (error.code === 'EPIPE') process.exit();
  info(`quorate: cannot write to stdout: ${error.message}`);
  process.exit(ExitCode.Failed);
}

/** Prints `value` as JSON or YAML, or the text returned by `table`. */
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
      // The JSON round trip avoids YAML aliases. 1.1 compatibility quotes strings like `no`, which old parsers read as
      // booleans.
      return write(stringify(JSON.parse(JSON.stringify(value)), { lineWidth: 0, compat: 'yaml-1.1' }));
    }
    case 'table': {
      const text = await table(colorsFor(process.stdout));
      return write(text.endsWith('\n') ? text : `${text}\n`);
    }
  }
}

/** Like `print`, for one of a series of values: JSON takes one line each, and YAML one document. */
export async function printStreamed(format: OutputFormat, value: unknown, line: (colors: Colors) => string) {
  if (format === 'json') return write(`${JSON.stringify(value)}\n`);
  if (format === 'yaml') await write('---\n');
  await print(format, value, line);
}

/**
 * Prints a result, then throws `failure` if there is one. Sets the exit code first, because the process exits
 * immediately if stdout closes while printing.
 */
export async function printAndFail(failure: CliError | null, printResult: () => Promise<void>): Promise<void> {
  process.exitCode = failure === null ? ExitCode.Ok : failure.exitCode;
  await printResult();
  if (failure !== null) throw failure;
}
