/** The options and the output that the real and the simulated run share. */
import { mkdirSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { valued, whole } from '../../command-line.ts';
import { figure, print, seconds } from '../support/output.ts';
import { FINAL_NODES, leadersOn, replicasOn, runScenario, type StepResult } from './scenario.ts';
import type { Testbed } from './testbed.ts';

const MAX_PRINTED_FAILURES = 5;

export const scenarioFlags = (defaults: Readonly<Record<'nodes' | 'shards' | 'rate' | 'seconds', string>>) => ({
  nodes: { ...whole('number of nodes to grow to', FINAL_NODES), default: defaults.nodes },
  shards: { ...whole('number of shards'), default: defaults.shards },
  reshard: whole('change to this number of shards after growing'),
  rate: { ...whole('requests per second, half of them writes'), default: defaults.rate },
  seconds: { ...whole('duration of each step in which nothing changes'), default: defaults.seconds },
  out: valued('a directory for the status after each step, and for the logs of real nodes', String),
});

interface Flags extends Readonly<Record<'nodes' | 'shards' | 'rate' | 'seconds', number>> {
  readonly reshard: number | undefined;
  readonly out: string | undefined;
}

function printStep({ name, tookMs, view, latenciesMs, failures }: StepResult): void {
  const latencies = Object.entries({ p50: 0.5, p99: 0.99, max: 1 }).map(
    ([label, share]) => `${label} ${figure(latenciesMs[Math.ceil(share * latenciesMs.length) - 1] ?? 0)} ms`,
  );
  const range = (countOn: typeof leadersOn): string => {
    const counts = view.nodes.map(({ id }) => countOn(view, id));
    return `${Math.min(...counts)} to ${Math.max(...counts)}`;
  };
  console.log(`\n${name}: ${seconds(tookMs)}`);
  print(
    `${view.nodes.length} nodes, epoch ${view.epoch}`,
    `${range(replicasOn)} replicas`,
    `${range(leadersOn)} leaders`,
  );
  print('clients', ...latencies, `failed ${failures.length} of ${failures.length + latenciesMs.length}`);
  for (const failure of [...new Set(failures)].slice(0, MAX_PRINTED_FAILURES)) print('', failure);
}

/** Runs the scenario and prints each step. Makes the process exit with 1 if there is a violation. */
export async function reportScenario(bed: Testbed, flags: Flags): Promise<void> {
  const { nodes, rate, out } = flags;
  const onStep = async (step: StepResult): Promise<void> => {
    printStep(step);
    if (out === undefined) return;
    const status = { cluster: step.view, stats: await bed.admin.admin.stats(), events: await bed.admin.admin.events() };
    mkdirSync(out, { recursive: true });
    writeFileSync(join(out, `${step.name.replaceAll(' ', '-')}.json`), JSON.stringify(status));
  };
  const shards = flags.reshard ?? flags.shards;
  const { writes, violations } = await runScenario(bed, { nodes, shards, rate, restMs: 1000 * flags.seconds, onStep });
  if (violations.length === 0)
    return console.log(`\nAll ${writes} acknowledged writes were read back, and the verification is clean.`);
  console.error(`\n${violations.length} violations:\n${[...new Set(violations)].join('\n')}`);
  process.exitCode = 1;
}
