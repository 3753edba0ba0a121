/** Compares the pauses of splits and copies, by splitting one shard in two and merging it again several times. */

import { medianBy } from '../support/compare.ts';
import type { Load } from '../support/http-load.ts';
import { figure, print, times } from '../support/output.ts';
import { IS_TINY } from '../support/tiny.ts';
import { reshard, type Subject } from './changes.ts';

const ROUNDS = IS_TINY ? 1 : 5;
const MAX_RATIO = 2;

const MEASURES = { pauseMs: 'median pause', latencyMs: 'median of the longest latencies' } as const;
type Pauses = Record<keyof typeof MEASURES, number>;

const median = (values: readonly number[]): number => medianBy(values, Number);

/** A plan that copies has many cutovers. Their median stands for it, since their maximum would flatter the splits. */
async function measurePlan(subject: Subject, load: Load, shards: number, method: string): Promise<Pauses> {
  const plan = reshard(subject, shards);
  const { maxMs: latencyMs } = await load.measure(plan);
  const receipts = await subject.client.admin.planReceipts((await plan).id);
  if (receipts.some((receipt) => receipt.method !== method)) throw new Error(`not every move was a ${method}`);
  const pausesMs = receipts.flatMap(({ pause_ms: pauseMs }) => pauseMs ?? []);
  if (pausesMs.length === 0) throw new Error(`no receipt of the ${method} has a pause`);
  const pauses = `median ${figure(median(pausesMs))} ms, longest ${figure(Math.max(...pausesMs))} ms`;
  print(`  ${method}`, `pauses: ${pausesMs.length}, ${pauses}`, `longest latency ${figure(latencyMs)} ms`);
  return { pauseMs: median(pausesMs), latencyMs };
}

/** The cluster must have one shard. Makes the process exit with 1 if splits pause for too long. */
export async function comparePauses(subject: Subject, load: Load): Promise<void> {
  const splits: Pauses[] = [];
  const copies: Pauses[] = [];
  while (splits.length < ROUNDS) {
    splits.push(await measurePlan(subject, load, 2, 'split'));
    copies.push(await measurePlan(subject, load, 1, 'copy'));
  }
  for (const measure of ['pauseMs', 'latencyMs'] as const) {
    const [splitMs, copyMs] = [median(splits.map((one) => one[measure])), median(copies.map((one) => one[measure]))];
    const holds = splitMs <= MAX_RATIO * copyMs;
    const verdict = `${times(splitMs / copyMs)} (${holds ? 'required' : 'FAILED, required'}: at most ${MAX_RATIO})`;
    print(MEASURES[measure], `splits ${figure(splitMs)} ms`, `copies ${figure(copyMs)} ms`, verdict);
    if (!holds && !IS_TINY) process.exitCode = 1;
  }
}
