/**
 * `npm run bench -- scale`: measures a data set far larger than the nodes' memory setting, and how the cost of a
 * request changes with the number of nodes. Exits with 1 if an acknowledged write is lost, a node crashes or exceeds
 * its memory setting, the verification is not clean, or a request fails in a throughput measurement.
 */
import { readFlags, someOf, valued, whole, wholeNumber } from '../../command-line.js';
import { measureLargeData, STEP_NAMES } from './large-data.js';
import { measureNodeCounts } from './node-counts.js';

const flags = readFlags(
  {
    script: 'bench scale',
    about: 'Operate a cluster with far more data than memory, and measure CPU per request by cluster size.',
    examples: { '--keys 10000000 --value-bytes 100 --memory-mib 512': 'many small keys' },
  },
  {
    parts: someOf('what to measure; all but nodes share one large data set', [...STEP_NAMES, 'nodes']),
    'size-mib': { ...whole('size of the values on each node; reduced if the disk is too small'), default: '10240' },
    keys: whole('number of keys, instead of --size-mib'),
    'value-bytes': { ...whole('size of a value'), default: '4096' },
    rate: { ...whole('requests per second of the clients, half of them writes'), default: '100' },
    shards: { ...whole('number of shards before the split, which doubles it'), default: '3' },
    'memory-mib': { ...whole('the memory setting of each node'), default: '1024' },
    nodes: {
      ...valued('cluster sizes', (text) => text.split(',').map((count) => wholeNumber(count, 3))),
      default: '3,6,9',
    },
    seconds: { ...whole('duration of each throughput measurement; CPU measurements take a third'), default: '30' },
  },
);
const { shards, parts, rate, 'value-bytes': valueBytes } = flags;
const keys = flags.keys ?? Math.ceil((flags['size-mib'] * 2 ** 20) / valueBytes);
const durationMs = flags.seconds * 1000;

const steps = parts.filter((part) => part !== 'nodes');
if (steps.length > 0)
  await measureLargeData(steps, {
    keys,
    valueBytes,
    shards,
    rate,
    durationMs,
    memoryBytes: flags['memory-mib'] * 2 ** 20,
  });
if (parts.includes('nodes')) await measureNodeCounts(flags.nodes, durationMs / 3);
