import type { Argv } from 'yargs';
import type { GlobalOptions } from '../args/values.js';
import { print } from '../common/output.js';
import { renderNodes } from '../render/cluster.js';
import { withClient } from './with-client.js';

export const nodesListCommand = (yargs: Argv<GlobalOptions>) =>
  yargs.command(
    'list',
    'who they are, how they are, and what they carry',
    (command) => command,
    async (args) => {
      const view = await withClient(args, (client) => client.cluster());
      await print(args.output, { nodes: view.nodes }, (colors) => renderNodes(colors, view.nodes, view));
    },
  );
