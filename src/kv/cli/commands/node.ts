/** `quorate node`, `quorate probe` and `quorate config print`, which take the same configuration flags. */
import type { Argv } from 'yargs';
import type { ConfigValue } from '../../config/config.js';
import { booleanOption, type GlobalOptions } from '../args/options.js';
import { parseDuration } from '../args/values.js';
import { type Colors, print } from '../common/output.js';
import { loadConfig, withConfigFlags } from '../node/config-flags.js';
import { renderTable } from '../render/table.js';

export const nodeCommand = (yargs: Argv<GlobalOptions>) =>
  yargs.command('node', 'Run a node in the foreground', withConfigFlags, async (args) => {
    const loaded = await loadConfig(args);
    const { runNode } = await import('../node/run-node.js');
    await runNode(loaded.config);
  });

export const probeCommand = (yargs: Argv<GlobalOptions>) =>
  yargs.command(
    'probe',
    'Check that the local node responds, for health checks',
    (command) => withConfigFlags(command).option('ready', booleanOption('Also require it to be ready')),
    async (args) => {
      const { config } = await loadConfig(args);
      const { probe } = await import('../node/probe.js');
      await probe(config, args.ready ? '/readyz' : '/livez', parseDuration('--timeout', args.timeout));
    },
  );

const valueText = (value: unknown): string =>
  typeof value === 'string' || typeof value === 'number' ? String(value) : JSON.stringify(value);

function render(colors: Colors, values: readonly ConfigValue[]): Promise<string> {
  const rows = values.map(({ path, value, source, origin }) => [
    path,
    valueText(value),
    origin === '' ? colors.dim(source) : `${source} ${origin}`,
  ]);
  return renderTable(colors, ['FIELD', 'VALUE', 'SOURCE'], rows);
}

export const configCommand = (yargs: Argv<GlobalOptions>) =>
  yargs.command('config', 'Inspect node configuration', (command) =>
    command
      .command(
        'print',
        'Print the effective configuration and the source of each value',
        (sub) => withConfigFlags(sub),
        async (args) => {
          const loaded = await loadConfig(args);
          await print(args.output, loaded.provenance, (colors) => render(colors, loaded.provenance));
        },
      )
      .demandCommand(1, 'missing subcommand: print'),
  );
