/** `npm run bench -- nodes`: runs the scenario of a large cluster on real processes. */
import { readFlags } from '../../command-line.ts';
import { MACHINE } from '../support/output.ts';
import { withProcesses } from './processes.ts';
import { reportScenario, scenarioFlags } from './report.ts';

const flags = readFlags(
  { script: 'bench nodes', about: 'Grow a cluster in three zones, lose a zone, get it back, and shrink to six nodes.' },
  scenarioFlags({ nodes: '24', shards: '48', rate: '20', seconds: '10' }),
);

console.log(`${flags.nodes} nodes, ${flags.shards} shards and ${flags.rate} requests/s on ${MACHINE}`);
await withProcesses({ shards: flags.shards, logDir: flags.out }, (bed) => reportScenario(bed, flags));
