/**
 * `npm run bench -- libraries`: the rate of the Go library beside the load generator's bare connections, and the CPU time
 * of the Python library beside httpx. Exits with 1 if a request fails.
 */
import { join } from 'node:path';
import { readFlags, whole } from '../../command-line.ts';
import { NEEDS_PYTHON, PYTHON, pythonHas, run, WITH_LIBRARY } from '../../e2e/languages/toolchains.ts';
import { buildGenerator, goGenerator } from '../comparison/systems.ts';
import { withCluster } from '../support/cluster.ts';
import { figure, MACHINE, print, times } from '../support/output.ts';
import { CLIENTS } from '../support/workload.ts';

const flags = readFlags(
  { script: 'bench libraries', about: 'Compare the Go and Python libraries with plain HTTP clients.' },
  {
    seconds: { ...whole('duration of a measurement'), default: '5' },
    rounds: { ...whole('measurements of each Go row'), default: '4' },
  },
);
if (!buildGenerator()) throw new Error('the load generator needs Go');
if (!pythonHas('quorate')) throw new Error(NEEDS_PYTHON);

console.log(`${MACHINE}; three nodes, one shard`);
await withCluster({ shards: 1 }, async ({ endpoints }) => {
  const generate = await goGenerator('quorate', endpoints, 10_000);
  for (const workload of ['put', 'get', 'batch', 'ycsb-e'] as const) {
    const rates = [0, 0];
    // Round 0 warms the nodes up.
    for (let round = 0; round <= flags.rounds; round++) {
      for (const i of round % 2 === 0 ? [0, 1] : [1, 0]) {
        const job = { workload, library: i === 0, clients: CLIENTS, durationMs: flags.seconds * 1000 };
        const { perSecond, errors } = await generate(job);
        if (round > 0) rates[i]! += perSecond / flags.rounds;
        if (errors > 0) process.exitCode = 1;
      }
    }
    print(`Go, ${workload}`, `${figure(rates[0]!)}/s`, `bare ${figure(rates[1]!)}/s`, times(rates[0]! / rates[1]!));
  }
  const args = [join(import.meta.dirname, 'cpu.py'), endpoints[0]!, String(flags.seconds)];
  const rows: Record<string, [number, number]> = JSON.parse((await run(PYTHON, args, { env: WITH_LIBRARY })).stdout);
  for (const [name, [own, bare]] of Object.entries(rows))
    print(`Python, ${name}`, `${figure(own)} µs`, `httpx ${figure(bare)} µs`, times(own / bare));
});
