/** `quorate bench`: puts a cluster under load, and measures it. */
import type { Argv } from 'yargs';
import { MAX_VALUE_BYTES } from '../../../api/limits/cluster-limits.ts';
import type { Mix } from '../../../tools/bench/workload.ts';
import { booleanOption, type GlobalOptions, valueOption, YES_OPTION } from '../../args/options.ts';
import { parseByteSize, parseDuration, parseInteger } from '../../args/values.ts';
import { confirmChange } from '../../common/confirm.ts';
import { UsageError } from '../../common/errors.ts';
import { byteText, plural } from '../../render/format.ts';
import { withClient } from '../with-client.ts';

const MAX_KEYS = 1_000_000_000;
const MAX_RATE = 10_000_000;
const MAX_CONCURRENCY = 1_000;
const WARM_UP_MS = 500;

/** Parses `reads=9,writes=1`. A kind that is not listed gets no requests. */
function parseMix(text: string): Mix {
  const weights: Partial<Record<string, number>> = {};
  for (const pair of text.split(',')) {
    const [, kind, weight] = /^\s*(reads|writes|transfers)=([0-9]{1,6})\s*$/.exec(pair) ?? [];
    if (kind === undefined) {
      throw new UsageError(`--mix: must be reads=N, writes=N or transfers=N, not ${JSON.stringify(pair)}`);
    }
    if (kind in weights) throw new UsageError(`--mix: ${kind} is listed twice`);
    weights[kind] = Number(weight);
  }
  const { reads = 0, writes = 0, transfers = 0 } = weights;
  if (reads + writes + transfers === 0) throw new UsageError('--mix: at least one weight must be positive');
  return { reads, writes, transfers };
}

export const benchCommand = (yargs: Argv<GlobalOptions>) =>
  yargs.command(
    'bench',
    'Put the cluster under load, and measure its rate and latency',
    (command) =>
      command.options({
        keys: { ...valueOption('Number of keys to load, under a new prefix'), default: '10000' },
        rate: valueOption('Requests per second (default: full speed)'),
        time: { ...valueOption('Length of the run, after loading'), default: '10s' },
        mix: { ...valueOption('Weights of the kinds of request'), default: 'reads=70,writes=25,transfers=5' },
        'value-size': { ...valueOption('Size of a value'), default: '100B' },
        concurrency: { ...valueOption('Most requests in flight'), default: '64' },
        keep: booleanOption('Do not delete the keys afterwards'),
        json: booleanOption('The same as --output json'),
        yes: YES_OPTION,
      }),
    async (args) => {
      const keys = parseInteger('--keys', args.keys, 1, MAX_KEYS);
      const mix = parseMix(args.mix);
      if (mix.transfers > 0 && keys < 3) {
        throw new UsageError('--keys: must be at least 3, unless --mix has no transfers');
      }
      const valueBytes = parseByteSize('--value-size', args.valueSize);
      if (valueBytes > MAX_VALUE_BYTES) throw new UsageError('--value-size: must be at most 16MiB');
      const schedule = {
        rate: parseInteger('--rate', args.rate ?? '0', 0, MAX_RATE),
        warmUpMs: WARM_UP_MS,
        durationMs: parseDuration('--time', args.time),
        concurrency: parseInteger('--concurrency', args.concurrency, 1, MAX_CONCURRENCY),
      };
      const globals = { ...args, output: args.json ? 'json' : args.output };
      const { runBench } = await import('./run-bench.ts');
      await withClient(globals, async (client) => {
        const data = `${plural(keys, 'key')} (${byteText(keys * valueBytes)}) under a new prefix`;
        const rate = schedule.rate === 0 ? 'at full speed' : `at ${schedule.rate} per second`;
        await confirmChange(
          client,
          args.yes,
          () => `It will write ${data}, and send requests ${rate} for ${args.time}.`,
        );
        await runBench(client, { keys, mix, valueBytes, schedule, keep: args.keep }, globals);
      });
    },
  );
