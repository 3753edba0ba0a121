/** `quorate nodes`: the command group and its `list` subcommand. */

import type { Argv } from 'yargs';
import type { GlobalOptions } from '../../args/options.js';
import { print } from '../../common/output.js';
import { renderNodes } from '../../render/cluster.js';
import { withClient } from '../with-client.js';
import { nodesAddCommand } from './nodes-add.js';
import { nodesDrainCommand } from './nodes-drain.js';
import { nodesReplaceCommand } from './nodes-replace.js';

const nodesListCommand = (yargs: Argv<GlobalOptions>) =>
  yargs.command(
    'list',
    'List nodes with their state and replica counts',
    (command) => command,
    async (args) => {
      const view = await withClient(args, (client) => client.cluster());
      await print(args.output, { nodes: view.nodes }, (colors) => renderNodes(colors, view.nodes, view));
    },
  );

export const nodesCommand = (yargs: Argv<GlobalOptions>) =>
  yargs.command('nodes', 'List, add, drain and replace nodes', (command) =>
    nodesReplaceCommand(nodesDrainCommand(nodesAddCommand(nodesListCommand(command)))).demandCommand(
      1,
      'missing subcommand: list, add, drain or replace',
    ),
  );
