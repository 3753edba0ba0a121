/**
 * `npm run bench:scale`: measures a data set far larger than the nodes' memory setting, and how the cost of a request
 * changes with the number of nodes. Exits with 1 if a request fails, a node crashes or the verification is not clean.
 */
import { readFlags, someOf, valued, whole, wholeNumber } from '../../command-line.js';
import { measureLargeData, STEP_NAMES } from './large-data.js';
import { measureNodeCounts } from './node-counts.js';

const flags = readFlags(
  { script: 'bench:scale', about: 'Measure ten million keys with little memory, and CPU per request by cluster size.' },
  {
    parts: someOf('what to measure; all but nodes share one large data set', [...STEP_NAMES, 'nodes']),
    keys: { ...whole('number of keys with 100-byte values'), default: '10000000' },
    shards: { ...whole('number of shards that hold them'), default: '6' },
    'memory-mib': { ...whole('the memory setting of each node'), default: '512' },
    nodes: {
      ...valued('cluster sizes', (text) => text.split(',').map((count) => wholeNumber(count, 3))),
      default: '3,6,9',
    },
    seconds: { ...whole('duration of each throughput measurement; CPU measurements take a third'), default: '30' },
  },
);
const { keys, shards, parts } = flags;
const durationMs = flags.seconds * 1000;

const steps = parts.filter((part) => part !== 'nodes');
if (steps.length > 0)
  await measureLargeData(steps, { keys, shards, durationMs, memoryBytes: flags['memory-mib'] * 2 ** 20 });
if (parts.includes('nodes')) await measureNodeCounts(flags.nodes, durationMs / 3);
