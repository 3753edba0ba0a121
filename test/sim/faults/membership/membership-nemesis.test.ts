import { describe, expect, it } from 'vitest';
import { MemoryController } from '../../../shardctrl/support/memory-controller.js';
import { SimScheduler } from '../../../support/clock.js';
import { SimRandom } from '../../../support/random.js';
import type { DiskFault, SimNode } from '../../cluster/sim-node.js';
import { Trace } from '../../common/trace.js';
import { MembershipNemesis } from './membership-nemesis.js';

interface Requests {
  readonly drained: Set<string>;
  readonly changes: { readonly add: readonly string[]; readonly remove: readonly string[] }[];
}

/** Creates nodes n1 to n4, with a shard on the first three. `disk` is the damage to n1. */
async function setup(
  diskFault: boolean,
  disk: DiskFault = 'none',
  change: (controller: MemoryController) => void = () => {},
) {
  const controller = await MemoryController.cluster(4, 1);
  change(controller);
  const requests: Requests = { drained: new Set(), changes: [] };
  const unavailable = { ok: false, error: { code: 'unavailable', detail: 'd' } };
  const admin = {
    removeNode: async ({ id }: { id: string }) => {
      requests.drained.add(id);
      return unavailable;
    },
    changeMembers: async (request: Requests['changes'][number]) => {
      requests.changes.push(request);
      return unavailable;
    },
    changeSettings: async () => unavailable,
  };
  const clock = { run: (what: () => void) => what(), pause: () => {}, resume: () => {} };
  const node = (id: string): SimNode =>
    ({
      id,
      started: true,
      paused: false,
      diskFault: id === 'n1' ? disk : 'none',
      clock,
      node: { admin, maps: { map: controller.map } },
    }) as unknown as SimNode;
  const nodes = ['n1', 'n2', 'n3', 'n4', 'n9'].map(node);
  const scheduler = new SimScheduler();
  const nemesis = new MembershipNemesis({
    scheduler,
    nodes,
    random: new SimRandom(5),
    trace: new Trace(scheduler, false),
    diskLoss: diskFault,
    restart: () => {},
    failed: (what) => {
      throw new Error(what);
    },
  });
  return { requests, nemesis, mayLose: (id: string) => nemesis.mayLose(nodes.find((one) => one.id === id)!) };
}

describe('MembershipNemesis with disk loss', () => {
  it('never shrinks a shard, and drains only the damaged node', async () => {
    const { requests, nemesis } = await setup(true, 'wiped');
    for (let i = 0; i < 300; i++) nemesis.begin();
    expect([...requests.drained]).toEqual(['n1']);
    expect(requests.changes.length).toBeGreaterThan(50);
    expect(requests.changes.filter(({ add, remove }) => remove.length > add.length)).toEqual([]);
    // A damaged node gets no new replicas.
    expect(requests.changes.flatMap(({ add }) => add)).not.toContain('n1');
  });

  it('drains no node while all disks are intact', async () => {
    const { requests, nemesis } = await setup(true);
    for (let i = 0; i < 300; i++) nemesis.begin();
    expect(requests.drained.size).toBe(0);
  });

  it('forbids disk loss during a drain and on nodes outside the cluster', async () => {
    const { mayLose } = await setup(true);
    expect(mayLose('n2')).toBe(true);
    expect(mayLose('n9')).toBe(false);
    const draining = await setup(true, 'none', (controller) => controller.apply({ kind: 'drain_node', node: 'n4' }));
    expect(draining.mayLose('n2')).toBe(false);
  });

  it('forbids disk loss if a shard has two members or the fault is disabled', async () => {
    const two = await setup(true, 'none', (controller) => {
      controller.apply({ kind: 'reshard', shards: 2, replicas: 2 });
    });
    expect(two.mayLose('n1')).toBe(false);
    expect((await setup(false)).mayLose('n1')).toBe(false);
  });
});
