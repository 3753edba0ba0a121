/** Interrupts a split at every step, by a crash, a partition or a cancellation, while a client writes. */
import { describe, expect, it } from 'vitest';
import { groupOf, isFormed, SLOT_COUNT, SlotState } from '../../../src/shardctrl/index.ts';
import { clientOf, keysNamed, mapOf, nodeIds, putAll, SimCluster, unwrap, waitForPlan, wrongKeys } from './helpers.ts';

const KEYS = keysNamed('key-', 40);
const [SOURCE, CHILD] = [1, 2];
const same = (key: string): string => key;

const sourceState = (cluster: SimCluster): SlotState => cluster.shard(SOURCE).stateOf(SLOT_COUNT - 1);

const isInstalled = (cluster: SimCluster): boolean =>
  cluster.leaderOf(CHILD) !== null && cluster.shard(CHILD).serves(SLOT_COUNT - 1);

/** The steps of the plan, in order. On four nodes, one replica of the new shard moves at the end. */
const STEPS: Readonly<Record<string, (cluster: SimCluster) => boolean>> = {
  'the plan is stored': () => true,
  'the batch has begun': (cluster) => cluster.controller().batches().length > 0,
  'a blank replica exists': ({ nodes }) => nodes.some(({ host }) => host.get(CHILD) !== undefined),
  'the source has begun the export': (cluster) => sourceState(cluster) === SlotState.Exporting,
  'one replica has its checkpoint': ({ nodes }) => nodes.some(({ host }) => (host.get(CHILD)?.applied ?? 0) > 0),
  'the new shard has a leader': (cluster) => cluster.leaderOf(CHILD) !== null,
  'the driver has logged the end of the copy': (cluster) => cluster.controller().batches()[0]?.progress !== undefined,
  'the source has frozen the slots': (cluster) => sourceState(cluster) === SlotState.Frozen,
  'the new shard has installed the slots': isInstalled,
  'the new owner is published': (cluster) => isFormed(groupOf(mapOf(cluster), CHILD)),
  'the source has given up the slots': (cluster) => sourceState(cluster) === SlotState.None,
  'a replica is being relocated': (cluster) => cluster.node('n4').host.has(CHILD),
};

async function crash(cluster: SimCluster, nodes: readonly string[]): Promise<void> {
  for (const node of nodes) cluster.kill(node, 'power-cut');
  await cluster.scheduler.runFor(3_000);
  for (const node of nodes) await cluster.start(node);
}

const FAULTS: Readonly<Record<string, (cluster: SimCluster) => Promise<void>>> = {
  "the controller's leader loses power": (cluster) => crash(cluster, [cluster.leaderOf(0)!]),
  "the source's leader loses power": (cluster) => crash(cluster, [cluster.leaderOf(SOURCE)!]),
  'every node loses power': (cluster) => crash(cluster, nodeIds(cluster)),
  "the controller's leader is cut off": async (cluster) => {
    cluster.isolate(cluster.leaderOf(0)!);
    await cluster.scheduler.runFor(5_000);
    cluster.heal();
  },
};

/** Runs a split up to `reached`, then `interrupt`, and checks that all acknowledged writes survive. */
async function interruptSplit(
  reached: (cluster: SimCluster) => boolean,
  interrupt: (cluster: SimCluster) => Promise<void>,
) {
  const cluster = await SimCluster.healthy({ nodes: 4, shards: 1, seed: 502 });
  const { admin } = cluster.node('n4');
  const to = cluster.leaderOf(0) === 'n2' ? 'n3' : 'n2';
  unwrap(await cluster.settle(admin.transferLeader({ id: 's1', to }, 5_000)));
  await putAll(cluster, KEYS, same);
  const client = clientOf(cluster, 'writer');
  const written = [...KEYS];
  let isWriting = true;
  const writing = (async () => {
    while (isWriting) {
      const key = `key-${written.length}`;
      await client.put(key, key);
      written.push(key);
      await new Promise<void>((resume) => cluster.scheduler.after(25, resume));
    }
  })();
  void admin.reshard({ shards: 2, dry_run: false }, 5_000);
  // Some steps last less than a millisecond.
  const isEarly = (): boolean => cluster.controller().runningPlan() === null || !reached(cluster);
  expect(await cluster.scheduler.runWhile(isEarly, cluster.scheduler.nowMs + 10_000)).toBe(true);
  await interrupt(cluster);
  isWriting = false;
  await cluster.settle(writing);
  await cluster.untilHealthy();
  expect(await wrongKeys(cluster, written, same)).toEqual([]);
  const { shards } = unwrap(await cluster.settle(cluster.node('n4').admin.cluster({}, 5_000)));
  expect(shards.reduce((sum, { keys }) => sum + keys!, 0)).toBe(written.length);
  expect(cluster.errors).toEqual([]);
}

describe.each(Object.entries(STEPS))('when %s', (_, reached) => {
  it.each(Object.entries(FAULTS))('finishes the split if %s', (_name, fault) =>
    interruptSplit(reached, async (cluster) => {
      await fault(cluster);
      expect(await waitForPlan(cluster, 'p1')).toMatchObject({ moves: [{ split: true }], receipts: 1 });
    }),
  );

  it('either completes a cancelled split or leaves no trace of it', () =>
    interruptSplit(reached, async (cluster) => {
      const wasInstalled = isInstalled(cluster);
      unwrap(await cluster.settle(cluster.node(cluster.leaderOf(0)!).admin.cancelPlan({ id: 'p1' }, 5_000)));
      await cluster.untilPlanEnds();
      const isSplit = cluster.controller().receipts('p1').length === 1;
      if (wasInstalled) expect(isSplit).toBe(true);
      expect(mapOf(cluster).shards).toHaveLength(isSplit ? 2 : 1);
      expect(sourceState(cluster)).toBe(isSplit ? SlotState.None : SlotState.Own);
      await cluster.until(() => cluster.nodes.some(({ host }) => host.has(CHILD)) === isSplit, 'blank replicas to go');
    }));
});
