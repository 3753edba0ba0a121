/** `quorate dev`: parses the options. The supervisor in `../dev/` is loaded only when the command runs. */
import type { Argv } from 'yargs';
import { MAX_CLUSTER_REPLICAS, MAX_CLUSTER_SHARDS, MAX_WORKERS } from '../../api/limits/cluster-limits.ts';
import { booleanOption, type GlobalOptions, valueOption } from '../args/options.ts';
import { parseInteger } from '../args/values.ts';
import { NODE_FLAGS } from '../node/runtime-flags.ts';

const MAX_NODES = 50;
const MIN_REPLICAS = 2;
const MAX_PORT = 65_535;

const optional = (flag: string, text: string | undefined, min: number, max: number): number | undefined =>
  text === undefined ? undefined : parseInteger(flag, text, min, max);

export const devCommand = (yargs: Argv<GlobalOptions>) =>
  yargs.command(
    'dev',
    'Run a local development cluster',
    (command) =>
      command
        .option('nodes', valueOption('Number of nodes in a new cluster (default: 3)'))
        .option('shards', valueOption('Number of shards in a new cluster (default: 2, or one per three workers)'))
        .option('replicas', valueOption('Replicas per shard in a new cluster (default: 3)'))
        .option('workers', valueOption('Workers per node, or auto (default: as before, or 1)'))
        .option('data', { ...valueOption('Data directory'), default: './.quorate' })
        .option('port', valueOption('HTTP port of the first node (default: 7001)'))
        .option('secure', booleanOption('Require TLS and tokens; a secured --data stays secure'))
        .option('fresh', booleanOption('Delete existing data before starting'))
        .option('restart', booleanOption('Restart nodes that exit (disable with --no-restart)', true)),
    async (args) => {
      const workers = args.workers ?? process.env['QUORATE_WORKERS'];
      const options = {
        nodes: optional('--nodes', args.nodes, 0, MAX_NODES),
        shards: optional('--shards', args.shards, 1, MAX_CLUSTER_SHARDS),
        replicas: optional('--replicas', args.replicas, MIN_REPLICAS, MAX_CLUSTER_REPLICAS),
        workers: workers === 'auto' ? ('auto' as const) : optional('--workers', workers, 1, MAX_WORKERS),
        port: optional('--port', args.port, 1, MAX_PORT),
        data: args.data,
        secure: args.secure,
        fresh: args.fresh,
        restart: args.restart,
        output: args.output,
        program: [process.execPath, ...NODE_FLAGS, ...process.execArgv, process.argv[1] ?? ''],
      };
      const { runDev } = await import('../dev/run-dev.ts');
      // The nodes have the same files and environment, and so select the same build.
      const { provideLevelBuild } = await import('../../storage/engine/index.ts');
      await runDev({ ...options, unpatchedReason: (await provideLevelBuild()).reason });
    },
  );
