/** `npm run bench -- nodes-sim`: runs the scenario of a large cluster in the simulator, and counts what nodes send. */
import { readFlags, whole } from '../../command-line.ts';
import { figure, print } from '../support/output.ts';
import { reportScenario, scenarioFlags } from './report.ts';
import { withSimulation } from './simulated.ts';
import type { Traffic } from './traffic.ts';

const flags = readFlags(
  { script: 'bench nodes-sim', about: "Simulate the steps of 'nodes', and count the messages and bytes of each node." },
  {
    ...scenarioFlags({ nodes: '100', shards: '200', rate: '50', seconds: '10' }),
    seed: { ...whole('random seed'), default: '1' },
  },
);

function onTraffic(_step: string, traffic: Traffic): void {
  const row = (label: string, cells: readonly string[]) => print(label, ...cells.map((cell) => cell.padStart(13)));
  row('sent per node and second', ['mean messages', 'mean bytes', 'most messages', 'most bytes']);
  for (const [kind, { mean, busiest }] of traffic)
    row(`  ${kind}`, [mean.messages, mean.bytes, busiest.messages, busiest.bytes].map(figure));
}

console.log(`${flags.nodes} simulated nodes, ${flags.shards} shards and ${flags.rate} requests/s, seed ${flags.seed}`);
await withSimulation({ ...flags, onTraffic }, (bed) => reportScenario(bed, flags));
