/** `quorate nodes ok-to-stop`: tells scripts whether every group keeps its majority without a node. */
import type { Argv } from 'yargs';
import type { GlobalOptions } from '../../args/options.ts';
import { CliError } from '../../common/errors.ts';
import { print, printAndFail } from '../../common/output.ts';
import { withClient } from '../with-client.ts';

export const nodesOkToStopCommand = (yargs: Argv<GlobalOptions>) =>
  yargs.command(
    'ok-to-stop <id>',
    'Exit with 0 if no majority depends on a node',
    (command) =>
      command
        .positional('id', { type: 'string', demandOption: true, describe: 'Node ID, e.g. n3' })
        .example('$0 nodes ok-to-stop n3', 'Check before restarting n3'),
    async (args) => {
      const view = await withClient(args, (client) => client.admin.okToStop(args.id));
      const lines = view.ok
        ? [`${view.id} can stop: no majority depends on it`]
        : view.reasons.map(({ detail }) => detail);
      const failure = view.ok ? null : new CliError(`it is not safe to stop ${view.id} now`);
      await printAndFail(failure, () => print(args.output, view, () => lines.join('\n')));
    },
  );
