/** `npm run bench -- [SUBCOMMAND] [options]`: runs one benchmark. Exits with 2 on a usage error. */
import { DEFAULT_SUBCOMMAND, SUBCOMMANDS } from './subcommands.ts';
import { IS_TINY } from './support/tiny.ts';

const USAGE = [
  'npm run bench -- [SUBCOMMAND] [options]\n',
  ...Object.entries(SUBCOMMANDS).map(([name, { about }]) => `  ${name.padEnd(12)}${about}`),
  `\nThe default is ${DEFAULT_SUBCOMMAND}. SUBCOMMAND --help lists its options.`,
  'SUBCOMMAND --tiny only checks that it works, with little data and short rounds.',
].join('\n');

const args = process.argv.splice(2).filter((arg) => arg !== '--tiny');
const [name, ...options] = args[0] === undefined || args[0].startsWith('-') ? [DEFAULT_SUBCOMMAND, ...args] : args;

if (args[0] === '--help' || args[0] === '-h') {
  console.log(USAGE);
} else if (Object.hasOwn(SUBCOMMANDS, name!)) {
  const { module, tiny } = SUBCOMMANDS[name!]!;
  // The last value of an option counts, so the caller's options override those of `--tiny`.
  process.argv.push(...(IS_TINY ? tiny.split(' ') : []), ...options);
  await import(`./${module}.ts`);
} else {
  console.error(`bench: unknown subcommand ${name}\n\n${USAGE}`);
  process.exitCode = 2;
}
