/** `quorate node`, `quorate probe` and `quorate config print`, which take the same configuration flags. */
import type { Argv } from 'yargs';
import type { ConfigValue } from '../../config/config.ts';
import { booleanOption, type GlobalOptions } from '../args/options.ts';
import { parseDuration } from '../args/values.ts';
import { CliError } from '../common/errors.ts';
import { type Colors, print } from '../common/output.ts';
import { loadConfig, withConfigFlags } from '../node/config-flags.ts';
import { DEV_CHILD_VARIABLE } from '../node/runtime-flags.ts';
import { renderTable } from '../render/table.ts';

/** The published LevelDB serves damaged data as if it were intact. That is acceptable only under `dev` and `chaos`. */
async function refuseUnverifiedStorage(): Promise<void> {
  if (process.env[DEV_CHILD_VARIABLE] === '1') return;
  const { isFallback, reason } = await (await import('../../storage/engine/index.ts')).provideLevelBuild();
  if (isFallback) throw new CliError(`refusing to start without checksums on data files: ${reason}`);
}

export const nodeCommand = (yargs: Argv<GlobalOptions>) =>
  yargs.command('node', 'Run a node in the foreground', withConfigFlags, async (args) => {
    const { config } = await loadConfig(args);
    await refuseUnverifiedStorage();
    const counts = (await import('../node/worker-counts.ts')).workerCounts(config);
    if (counts.highest === 1) await (await import('../node/run-node.ts')).runNode(config);
    else await (await import('../node/run-workers.ts')).runWorkers(config, counts);
  });

export const probeCommand = (yargs: Argv<GlobalOptions>) =>
  yargs.command(
    'probe',
    'Check that the local node responds, for health checks',
    (command) => withConfigFlags(command).option('ready', booleanOption('Also require it to be ready')),
    async (args) => {
      const { config } = await loadConfig(args);
      const { probe } = await import('../node/probe.ts');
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
