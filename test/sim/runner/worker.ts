/** Worker process of the pool. Runs the seeds that its parent sends, one at a time. */
import type { Fault } from '../faults/catalog.ts';
import { Simulation, type SimulationOptions, type SimulationResult } from './simulation.ts';

export interface Job extends Omit<SimulationOptions, 'keepTrace' | 'only'> {
  /** Restricts the faults that the seed draws to these. */
  readonly only: readonly Fault[] | null;
}

export interface Report {
  readonly result: Omit<SimulationResult, 'trace'>;
  /** User CPU time, which unlike wall time does not depend on machine load. */
  readonly cpuMs: number;
}

async function runJob({ only, ...job }: Job): Promise<Report> {
  const before = process.cpuUsage();
  const simulation = new Simulation({ ...job, keepTrace: false, ...(only === null ? {} : { only }) });
  const { trace: _, ...result } = await simulation.run();
  return { result, cpuMs: process.cpuUsage(before).user / 1000 };
}

process.on('message', (job: Job) => {
  void runJob(job).then((report) => process.send?.(report));
});
process.on('disconnect', () => process.exit(0));
process.send?.('ready');
