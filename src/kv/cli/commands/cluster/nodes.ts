/** `quorate nodes`: the command group and its `list` subcommand. */

import type { Argv } from 'yargs';
import type { GlobalOptions } from '../../args/options.js';
import { print } from '../../common/output.js';
import { withClient } from '../with-client.js';
import { loadNodeStatus, renderNodeStatus } from './node-status.js';
import { nodesAddCommand } from './nodes-add.js';
import { nodesDrainCommand } from './nodes-drain.js';
import { nodesOkToStopCommand } from './nodes-ok-to-stop.js';
import { nodesReplaceCommand } from './nodes-replace.js';
import { nodesScaleDownCommand } from './nodes-scale-down.js';

const nodesListCommand = (yargs: Argv<GlobalOptions>) =>
  yargs.command(
    'list',
    'List nodes with their state, replicas, version and resource use',
    (command) => command,
    async (args) => {
      const status = await withClient(args, loadNodeStatus);
      const nodes = status.view.nodes.map((node) => {
        const stats = status.stats?.nodes.find(({ id }) => id === node.id);
        return { ...node, ...(stats && { stats }) };
      });
      await print(args.output, { nodes }, (colors) => renderNodeStatus(colors, status));
    },
  );

export const nodesCommand = (yargs: Argv<GlobalOptions>) =>
  yargs.command('nodes', 'List, add, drain and replace nodes', (command) =>
    nodesOkToStopCommand(
      nodesReplaceCommand(nodesScaleDownCommand(nodesDrainCommand(nodesAddCommand(nodesListCommand(command))))),
    ).demandCommand(1, 'missing subcommand: list, add, drain, scale-down, replace or ok-to-stop'),
  );
