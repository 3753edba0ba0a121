import type { Argv } from 'yargs';
import type { GlobalOptions } from '../args/values.js';
import { CliError } from '../common/errors.js';

export const nodeCommand = (yargs: Argv<GlobalOptions>) =>
  yargs.command(
    'node',
    'run one node in the foreground',
    async (command) => (await import('../node/config-flags.js')).withConfigFlags(command),
    async (args) => {
      const { nodeConfigSources } = await import('../node/config-flags.js');
      const { loadNodeConfig } = await import('../../config/config.js');
      const loaded = loadNodeConfig(nodeConfigSources(args, process.env));
      if (!loaded.ok) throw new CliError(loaded.error);
      const { runNode } = await import('../node/run-node.js');
      await runNode(loaded.config);
    },
  );
