/** `quorate nodes`: the command group and its `list` subcommand. */

import type { Argv } from 'yargs';
import type { GlobalOptions } from '../../args/options.ts';
import { print } from '../../common/output.ts';
import { withClient } from '../with-client.ts';
import { loadNodeStatus, renderNodeStatus, WORKERS_OPTION } from './node-status.ts';
import { nodesAddCommand } from './nodes-add.ts';
import { nodesDrainCommand } from './nodes-drain.ts';
import { nodesOkToStopCommand } from './nodes-ok-to-stop.ts';
import { nodesReplaceCommand } from './nodes-replace.ts';
import { nodesScaleDownCommand } from './nodes-scale-down.ts';

const nodesListCommand = (yargs: Argv<GlobalOptions>) =>
  yargs.command(
    'list',
    'List nodes with their state, replicas, version and resource use',
    (command) => command.option('workers', WORKERS_OPTION),
    async (args) => {
      const status = await withClient(args, loadNodeStatus);
      const nodes = status.view.nodes.map((node) => {
        const stats = status.stats?.nodes.find(({ id }) => id === node.id);
        return { ...node, ...(stats && { stats }) };
      });
      await print(args.output, { nodes }, (colors) => renderNodeStatus(colors, status, args.workers));
    },
  );

export const nodesCommand = (yargs: Argv<GlobalOptions>) =>
  yargs.command('nodes', 'List, add, drain and replace nodes', (command) =>
    nodesOkToStopCommand(
      nodesReplaceCommand(nodesScaleDownCommand(nodesDrainCommand(nodesAddCommand(nodesListCommand(command))))),
    ).demandCommand(1, 'missing subcommand: list, add, drain, scale-down, replace or ok-to-stop'),
  );
