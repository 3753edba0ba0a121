/** Records the latency of every request while one cluster goes through 2 → 4 → 2 shards and 3 → 6 nodes. */
import { cpus } from 'node:os';
import { setTimeout as sleep } from 'node:timers/promises';
import { diskBytes } from '../support/cluster.ts';
import type { Load } from '../support/http-load.ts';
import { figure, mib, print, printLoad, times } from '../support/output.ts';
import { addNodes, cleanUp, reshard, type Subject } from './changes.ts';

/** Times count from the start of the timeline. */
export interface Phase {
  readonly title: string;
  readonly startMs: number;
  /** When the change was complete and only its cleanup remained. */
  readonly doneMs: number;
  readonly endMs: number;
  /** From start to end. */
  readonly p99Ms: number;
  /** At rest on both sides. They differ, because more shards or more nodes on one host also cost more at rest. */
  readonly beforeP99Ms: number;
  readonly afterP99Ms: number;
}

export interface Timeline {
  readonly durationMs: number;
  /** The host's unused CPU before the first change, in cores. */
  readonly idleCores: number;
  readonly phases: readonly Phase[];
  /** One for each successful request. */
  readonly samples: readonly (readonly [dueMs: number, latencyMs: number])[];
}

const idleMs = (): number => cpus().reduce((sum, { times }) => sum + times.idle, 0);

/** @param restMs how long to measure before each change, and after the last */
export async function recordTimeline(subject: Subject, load: Load, restMs: number): Promise<Timeline> {
  const originMs = performance.now();
  const nowMs = (): number => Math.round(performance.now() - originMs);
  const samples: [number, number][] = [];
  load.onResponse((dueMs, ok) => {
    const latencyMs = Math.ceil((performance.now() - dueMs) * 100) / 100;
    if (ok && dueMs >= originMs) samples.push([Math.floor(dueMs - originMs), latencyMs]);
  });

  async function atRest(): Promise<number> {
    print('disk per node, with the log', ...subject.cluster.nodes.map(diskBytes).map(mib));
    const rest = await load.measure(sleep(restMs));
    printLoad('clients at rest', rest);
    return rest.p99Ms;
  }

  const idleBeforeMs = idleMs();
  let restP99Ms = await atRest();
  const idleCores = (idleMs() - idleBeforeMs) / nowMs();
  print('idle cores at rest', figure(idleCores));

  async function phase<T extends { tookMs: number }>(
    title: string,
    change: () => Promise<T>,
    after?: (result: T) => unknown,
  ): Promise<Phase> {
    const beforeP99Ms = restP99Ms;
    console.log(title);
    const changed = change();
    const done = changed.then(nowMs);
    const ended = changed.then(after).then(nowMs);
    const [untilDone, whole] = await Promise.all([load.measure(done), load.measure(ended)]);
    if (after) printLoad('clients until done', untilDone);
    printLoad('clients, cleanup included', whole);
    restP99Ms = await atRest();
    print(
      'p99 against that at rest',
      `${times(whole.p99Ms / beforeP99Ms)} before`,
      `${times(whole.p99Ms / restP99Ms)} after`,
    );
    const doneMs = await done;
    const startMs = doneMs - Math.round((await changed).tookMs);
    return { title, startMs, doneMs, endMs: await ended, p99Ms: whole.p99Ms, beforeP99Ms, afterP99Ms: restP99Ms };
  }

  async function finishPlan({ id }: { id: string }): Promise<void> {
    const pausesMs = (await subject.client.admin.planReceipts(id)).map((receipt) => receipt.pause_ms ?? 0);
    print('cutovers', String(pausesMs.length), `longest pause ${figure(Math.max(...pausesMs))} ms`);
    await cleanUp(subject, id);
  }

  const phases = [
    await phase('2 → 4 shards', () => reshard(subject, 4), finishPlan),
    await phase('4 → 2 shards', () => reshard(subject, 2), finishPlan),
    await phase('3 → 6 nodes', () => addNodes(subject, 6)),
  ];
  return { durationMs: nowMs(), idleCores, phases, samples };
}
