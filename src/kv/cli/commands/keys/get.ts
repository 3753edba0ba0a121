/** `quorate get`: prints a value, byte for byte unless to a terminal, or with its metadata as JSON or YAML. */
import { isUtf8 } from 'node:buffer';
import type { Argv } from 'yargs';
import { escapeControls } from '../../../api/text/terminal.ts';
import { ENC_OPTION, type GlobalOptions, valueOption } from '../../args/options.ts';
import { parseDuration, parseKey } from '../../args/values.ts';
import { CliError } from '../../common/errors.ts';
import { print, write } from '../../common/output.ts';
import { itemFields, printable } from '../../render/format.ts';
import { withClient } from '../with-client.ts';

/** Keeps the lines of a text, and ends with a newline so that the shell's prompt gets its own line. */
function terminalText(value: Buffer): string {
  const text = isUtf8(value) ? escapeControls(value.toString()) : printable(value);
  return text.endsWith('\n') ? text : `${text}\n`;
}

export const getCommand = (yargs: Argv<GlobalOptions>) =>
  yargs.command(
    'get <key>',
    'Print the value of a key',
    (command) =>
      command
        .positional('key', { type: 'string', demandOption: true, describe: 'Key to read' })
        .option('enc', ENC_OPTION)
        .option('consistency', {
          choices: ['linearizable', 'session', 'stale'] as const,
          requiresArg: true,
          describe: 'Read consistency (default: linearizable)',
        })
        .option('max-staleness', valueOption('Maximum staleness of a stale read, e.g. 5s')),
    async (args) => {
      const key = parseKey(args.key, args.enc);
      const { consistency, maxStaleness } = args;
      const found = await withClient(args, (client) =>
        client.get(key, {
          consistency,
          ...(maxStaleness === undefined ? {} : { maxStalenessMs: parseDuration('--max-staleness', maxStaleness) }),
        }),
      );
      if (found === null) throw new CliError(`key not found: ${printable(key)}`);
      if (args.output === 'table') {
        return write(process.stdout.isTTY ? terminalText(found.value) : found.value);
      }
      const result = { ...itemFields({ key: Buffer.from(key), ...found }), shard: found.shard };
      await print(args.output, result, () => '');
    },
  );
