/**
 * `npm run bench -- scale`: measures a data set far larger than the nodes' memory setting. Exits with 1 if an
 * acknowledged write is lost, a node crashes or exceeds its memory setting, the verification is not clean, or a request
 * fails in a throughput measurement.
 */
import { readFlags, someOf, whole } from '../../command-line.ts';
import { measureLargeData, STEP_NAMES } from './large-data.ts';

const flags = readFlags(
  {
    script: 'bench scale',
    about: 'Operate a cluster with far more data than memory.',
    examples: { '--keys 10000000 --value-bytes 100 --memory-mib 512': 'many small keys' },
  },
  {
    parts: someOf('what to measure, on one data set', STEP_NAMES),
    'size-mib': { ...whole('size of the values on each node; reduced if the disk is too small'), default: '10240' },
    keys: whole('number of keys, instead of --size-mib'),
    'value-bytes': { ...whole('size of a value'), default: '4096' },
    rate: { ...whole('requests per second of the clients, half of them writes'), default: '100' },
    shards: { ...whole('number of shards before the split, which doubles it'), default: '3' },
    'memory-mib': { ...whole('the memory setting of each node'), default: '1024' },
    seconds: { ...whole('duration of each throughput measurement'), default: '30' },
  },
);
const { shards, parts, rate, 'value-bytes': valueBytes } = flags;
const keys = flags.keys ?? Math.ceil((flags['size-mib'] * 2 ** 20) / valueBytes);
const durationMs = flags.seconds * 1000;

await measureLargeData(parts, {
  keys,
  valueBytes,
  shards,
  rate,
  durationMs,
  memoryBytes: flags['memory-mib'] * 2 ** 20,
});
