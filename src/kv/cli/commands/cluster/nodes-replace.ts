/** `quorate nodes replace`: readmits a node that has lost its data and waits until its replicas are rebuilt. */
import type { Argv } from 'yargs';
import { type GlobalOptions, WAIT_OPTION, YES_OPTION } from '../../args/options.ts';
import { confirmChange } from '../../common/confirm.ts';
import { withHints } from '../../common/errors.ts';
import { print } from '../../common/output.ts';
import { renderNodes, replicasText } from '../../render/cluster.ts';
import { withClient } from '../with-client.ts';
import { waitUntilRebuilt } from './rebuild-progress.ts';

const HINTS = {
  plan_impossible: 'bring the other members back with their data first',
  conflict: "see 'quorate nodes list'",
  not_found: "see 'quorate nodes list'",
  outcome_unknown: "check 'quorate nodes list'; it is safe to retry",
};

export const nodesReplaceCommand = (yargs: Argv<GlobalOptions>) =>
  yargs.command(
    'replace <id>',
    'Let a node that has lost its data return under its ID',
    (command) =>
      command
        .positional('id', { type: 'string', demandOption: true, describe: 'Node ID, e.g. n3' })
        .option('wait', WAIT_OPTION)
        .option('yes', YES_OPTION)
        .example('$0 nodes replace n3', 'Readmit n3 with a new disk'),
    (args) =>
      withClient(args, async (client) => {
        await confirmChange(client, args.yes, async () => {
          const replicas = replicasText(args.id, await client.admin.cluster());
          return `${args.id} gives up its ${replicas}, and gets new copies once it starts with an empty data_dir.`;
        });
        const { epoch, ...started } = await withHints(HINTS, () => client.admin.replaceNode(args.id));
        const view = args.wait ? await waitUntilRebuilt(client, args.id, epoch) : null;
        const node = view?.nodes.find(({ id }) => id === args.id) ?? started;
        await print(args.output, node, (colors) => renderNodes(colors, [node], view));
      }),
  );
