import { describe, expect, it } from 'vitest';
import type { PlanView, ReshardRequest } from '../../../../src/kv/api/index.js';
import type { Result } from '../../../../src/kv/node/index.js';
import { MemoryController } from '../../../shardctrl/support/memory-controller.js';
import { SimScheduler } from '../../../support/clock.js';
import { SimRandom } from '../../../support/random.js';
import type { SimNode } from '../../cluster/sim-node.js';
import { DRY_RUN_PAUSE_MS } from '../../common/constants.js';
import { Trace } from '../../common/trace.js';
import { PendingCalls } from './pending-calls.js';
import { RandomReshards } from './random-reshards.js';

const RUNNING: Result<PlanView> = { ok: true, value: { id: 'p1', state: 'running', created: '', moves: [] } };
const rejection = (code: 'conflict' | 'internal'): Result<PlanView> => ({ ok: false, error: { code, detail: 'd' } });

/** Triggers the fault 100 times against a stub, and returns the requests sent and violations reported. */
async function trigger(respond: (request: ReshardRequest) => Result<PlanView>, slowDisks = false) {
  const { map } = await MemoryController.cluster(4, 3);
  const scheduler = new SimScheduler();
  const requests: ReshardRequest[] = [];
  const failures: string[] = [];
  const admin = {
    reshard: async (request: ReshardRequest) => {
      requests.push(request);
      return respond(request);
    },
  };
  const clock = { run: (what: () => void) => what() };
  const node = { id: 'n1', clock, node: { admin, maps: { map } } } as unknown as SimNode;
  const options = new RandomReshards({
    calls: new PendingCalls(scheduler),
    scheduler,
    nodes: [node],
    random: new SimRandom(3),
    trace: new Trace(scheduler, false),
    pausesMs: [null, 40],
    slowDisks,
    failed: (what) => failures.push(what),
  });
  for (let i = 0; i < 100; i++) options.begin();
  await scheduler.runFor(60_000);
  return { requests, failures };
}

const isDryRun = ({ max_pause_ms: maxPauseMs }: ReshardRequest): boolean => maxPauseMs === DRY_RUN_PAUSE_MS;

describe('RandomReshards', () => {
  it('uses every option, but no rate limit with slow disks', async () => {
    const { requests } = await trigger(() => RUNNING);
    const begun = requests.filter(({ dry_run }) => !dry_run);
    const keys = new Set(begun.flatMap((request) => Object.keys(request)));
    for (const key of ['by', 'weights', 'exclude_shards', 'exclude_nodes', 'max_rate_bytes', 'max_pause_ms'])
      expect(keys).toContain(key);
    expect(new Set(begun.map(({ by }) => by))).toEqual(new Set(['slots', 'bytes', 'keys']));
    const slow = await trigger(() => RUNNING, true);
    expect(slow.requests.some((request) => 'max_rate_bytes' in request)).toBe(false);
  });

  it('marks dry runs with a distinctive pause budget', async () => {
    const { requests } = await trigger(() => RUNNING);
    expect(requests.filter(isDryRun).length).toBeGreaterThan(10);
    expect(requests.every((request) => isDryRun(request) === request.dry_run)).toBe(true);
  });

  it('reports a dry run that starts a plan, and unexpected errors', async () => {
    const { failures } = await trigger(({ dry_run }) => (dry_run ? RUNNING : rejection('internal')));
    expect(failures.some((what) => /^a dry run of .*: it is running$/.test(what))).toBe(true);
    expect(failures.some((what) => /rejected with internal: d$/.test(what))).toBe(true);
  });

  it('retries a limited number of times on conflict', async () => {
    const { requests, failures } = await trigger(() => rejection('conflict'));
    // A conflict is never legitimate for a dry run.
    expect(failures.filter((what) => !/"dry_run":true.* rejected with conflict/.test(what))).toEqual([]);
    expect(failures.length).toBeGreaterThan(10);
    const begun = requests.filter(({ dry_run }) => !dry_run);
    const times = begun.filter((request) => request === begun[0]).length;
    expect(times).toBeGreaterThan(10);
    expect(times).toBeLessThan(100);
  });
});
