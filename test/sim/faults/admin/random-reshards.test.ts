import { describe, expect, it } from 'vitest';
import type { PlanView, ReshardRequest } from '../../../../src/kv/api/index.ts';
import type { Result } from '../../../../src/kv/node/index.ts';
import { SeededRandom } from '../../../../src/seeded-random.ts';
import { MemoryController } from '../../../shardctrl/support/memory-controller.ts';
import { SimScheduler } from '../../../support/clock.ts';
import type { SimNode } from '../../cluster/sim-node.ts';
import { Trace } from '../../common/trace.ts';
import { PendingCalls } from './pending-calls.ts';
import { RandomReshards } from './random-reshards.ts';

const RUNNING: Result<PlanView> = { ok: true, value: { id: 'p1', state: 'running', created: '', moves: [] } };
const INTERNAL_ERROR: Result<PlanView> = { ok: false, error: { code: 'internal', detail: 'd' } };

/** Triggers the fault 100 times against a stub, and returns the violations reported. */
async function trigger(respond: (request: ReshardRequest) => Result<PlanView>) {
  const { map } = await MemoryController.cluster(4, 3);
  const scheduler = new SimScheduler();
  const failures: string[] = [];
  const admin = { reshard: async (request: ReshardRequest) => respond(request) };
  const clock = { run: (what: () => void) => what() };
  const node = { id: 'n1', clock, node: { admin, maps: { map } } } as unknown as SimNode;
  const options = new RandomReshards({
    calls: new PendingCalls(scheduler),
    scheduler,
    nodes: [node],
    random: new SeededRandom(3),
    trace: new Trace(scheduler, false),
    pausesMs: [null, 40],
    slowDisks: false,
    losesData: false,
    failed: (what) => failures.push(what),
  });
  for (let i = 0; i < 100; i++) options.begin();
  await scheduler.runFor(60_000);
  return failures;
}

describe('RandomReshards', () => {
  it('reports a dry run that starts a plan, and unexpected errors', async () => {
    const failures = await trigger(({ dry_run }) => (dry_run ? RUNNING : INTERNAL_ERROR));
    expect(failures.some((what) => /^a dry run of .*: it is running$/.test(what))).toBe(true);
    expect(failures.some((what) => /rejected with internal: d$/.test(what))).toBe(true);
  });
});
