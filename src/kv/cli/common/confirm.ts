/** Asks the operator on the terminal. */
import { CliError } from './errors.js';

/** Prints the prompt on stderr, and resolves to the next line of stdin, without surrounding white space. */
export async function ask(prompt: string): Promise<string> {
  const { createInterface } = await import('node:readline');
  process.stderr.write(prompt);
  const lines = createInterface({ input: process.stdin });
  const { value = '' } = await lines[Symbol.asyncIterator]().next();
  lines.close();
  return value.trim();
}

/**
 * Asks whether to continue. Without a terminal there is no question, so that scripts keep working.
 * @param exitCode the exit code if the answer is not yes
 */
export async function confirm(exitCode: number): Promise<void> {
  if (process.stdin.isTTY && !/^y(es)?$/i.test(await ask('Continue? [y/N] ')))
    throw new CliError('not confirmed; nothing changed', exitCode);
}
