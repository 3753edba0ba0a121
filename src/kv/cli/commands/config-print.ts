import type { Argv } from 'yargs';
import type { ConfigValue } from '../../config/config.js';
import type { GlobalOptions } from '../args/values.js';
import { CliError } from '../common/errors.js';
import { type Colors, print, renderTable } from '../common/output.js';

const valueText = (value: unknown): string =>
  typeof value === 'string' || typeof value === 'number' ? String(value) : JSON.stringify(value);

function render(colors: Colors, values: readonly ConfigValue[]): Promise<string> {
  const rows = values.map(({ path, value, source, origin }) => [
    path,
    valueText(value),
    origin === '' ? colors.dim(source) : `${source} ${origin}`,
  ]);
  return renderTable(colors, [{ title: 'FIELD' }, { title: 'VALUE' }, { title: 'FROM' }], rows);
}

export const configCommand = (yargs: Argv<GlobalOptions>) =>
  yargs.command('config', "a node's configuration", (command) =>
    command
      .command(
        'print',
        'the configuration in force, and where each value came from',
        async (sub) => (await import('../node/config-flags.js')).withConfigFlags(sub),
        async (args) => {
          const { nodeConfigSources } = await import('../node/config-flags.js');
          const { loadNodeConfig } = await import('../../config/config.js');
          const loaded = loadNodeConfig(nodeConfigSources(args, process.env));
          if (!loaded.ok) throw new CliError(loaded.error);
          await print(args.output, loaded.provenance, (colors) => render(colors, loaded.provenance));
        },
      )
      .demandCommand(1, 'name what to do: print'),
  );
