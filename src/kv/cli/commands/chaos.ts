/** `quorate chaos`: declares the commands. The harness is loaded only when the command runs. */
import type { Argv } from 'yargs';
import type { GlobalOptions } from '../args/options.ts';
import { RUN_OPTIONS } from '../chaos/flags.ts';

const load = () => import('../chaos/run-chaos.ts');

const withDirectory = (command: Argv<GlobalOptions>) =>
  command.positional('directory', { type: 'string', demandOption: true, describe: 'The report directory of the run' });

export const chaosCommand = (yargs: Argv<GlobalOptions>) =>
  yargs.command(
    'chaos',
    'Start a cluster, break it under load, and check that it keeps its guarantees',
    (chaos) =>
      chaos
        .command(
          'check <directory>',
          'Repeat the checks on the saved histories of a run',
          withDirectory,
          async (args) => (await load()).check(args.directory, args),
        )
        .command(
          'cleanup <directory>',
          'Undo what a killed run has changed in an existing cluster',
          withDirectory,
          async (args) => (await load()).cleanUp(args.directory, args),
        )
        .options(RUN_OPTIONS)
        .example('$0 chaos', 'Try every fault that this machine supports, on a temporary cluster')
        .example('$0 chaos --endpoints http://127.0.0.1:7001', 'Run only the workloads, on an existing cluster')
        .epilogue(
          'Only the flag --endpoints selects an existing cluster; its default and QUORATE_ENDPOINTS are ignored.\n' +
            'Exit codes: 0 passed, 1 violation, 2 usage error, 3 no progress, 4 crash, 5 inconclusive, 130 interrupted',
        ),
    async (args) => (await load()).run(args),
  );
