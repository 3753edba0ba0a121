/** Grows a cluster from three nodes in three zones, loses a zone, gets it back, and shrinks, all while clients run. */
import type { ClusterView } from '../../../src/kv/client/index.ts';
import { isFullyReplicated } from '../support/cluster.ts';
import { BalancedClients, type ClientResult } from './balanced-clients.ts';
import { nodeIds, type Testbed, ZONES, zoneOf } from './testbed.ts';

export const FINAL_NODES = 6;
const POLL_MS = 2_000;
const MAX_WAIT_MS = 900_000;

export interface ScenarioOptions {
  readonly nodes: number;
  /** If the cluster starts with another number, it is resharded once it has grown. */
  readonly shards: number;
  /** Requests per second. */
  readonly rate: number;
  /** The duration of the steps in which nothing changes. */
  readonly restMs: number;
  readonly onStep?: (step: StepResult) => unknown;
}

export interface StepResult extends ClientResult {
  readonly name: string;
  readonly tookMs: number;
  /** The status at the end of the step. */
  readonly view: ClusterView;
}

export const replicasOn = ({ shards }: ClusterView, id: string): number =>
  shards.filter(({ members }) => members.some(({ node }) => node === id)).length;

export const leadersOn = ({ shards }: ClusterView, id: string): number =>
  shards.filter(({ leader }) => leader === id).length;

/** True if the cluster has `count` healthy nodes, would survive the loss of a zone, and has no replica left to move. */
function isSpread(view: ClusterView, count: number): boolean {
  const isEven = (zone: string): boolean => {
    const counts = view.nodes.flatMap(({ id }) => (zoneOf(id) === zone ? replicasOn(view, id) : []));
    return Math.max(...counts) - Math.min(...counts) <= 1;
  };
  const isComplete = view.nodes.length === count && view.nodes.every(({ state }) => state === 'healthy');
  return isComplete && isFullyReplicated(view) && view.tolerates.zones === 1 && ZONES.every(isEven);
}

/** True if every shard is led by its preferred leader, and none of its members leads two shards fewer. */
const hasEvenLeaders = (view: ClusterView): boolean =>
  view.shards.every(
    ({ leader, members }) =>
      leader === members[0]!.node && members.every(({ node }) => leadersOn(view, node) + 2 > leadersOn(view, leader)),
  );

/**
 * Runs the scenario. `violations` lists lost writes, requests that failed in any step but the loss of the zone, and a
 * verification that is not clean. Rejects if a step does not end.
 */
export async function runScenario(bed: Testbed, { nodes, shards, rate, restMs, onStep }: ScenarioOptions) {
  const { admin } = bed;
  const ids = nodeIds(nodes);
  const clients = new BalancedClients(bed, ids, rate);
  const violations: string[] = [];

  async function until(isDone: (view: ClusterView) => boolean | Promise<boolean>): Promise<void> {
    for (const startMs = bed.nowMs(); ; await bed.sleep(POLL_MS)) {
      const view = await admin.admin.cluster();
      if (await isDone(view)) return;
      if (bed.nowMs() - startMs > MAX_WAIT_MS) throw new Error(`the step did not end: ${view.health}`);
    }
  }

  const step = (name: string, work: () => Promise<unknown>, { mayFail = false } = {}) =>
    bed.measure(name, async () => {
      const startMs = bed.nowMs();
      const result = await clients.during(work);
      if (!mayFail) violations.push(...result.failures.map((failure) => `${name}: ${failure}`));
      await onStep?.({ name, tookMs: bed.nowMs() - startMs, view: await admin.admin.cluster(), ...result });
    });

  await step('rest before', () => bed.sleep(restMs));
  await step('grow', async () => {
    for (const id of ids.slice(ZONES.length)) await bed.start(id);
    await until((view) => isSpread(view, nodes));
  });
  if ((await admin.admin.map()).shards.length !== shards) {
    await step('reshard', async () => {
      const { id } = await admin.admin.reshard({ shards });
      await until(async (view) => isSpread(view, nodes) && (await admin.admin.planStatus(id))?.state === 'done');
    });
  }
  await step('spread leaders', () => until(hasEvenLeaders));
  await step('rest', () => bed.sleep(restMs));

  // The zone of the controller's leader is the worst one to lose.
  const zone = zoneOf((await admin.admin.cluster()).controller.leader ?? 'n1');
  const lost = ids.filter((id) => zoneOf(id) === zone);
  const loseZone = async (): Promise<void> => {
    await Promise.all(lost.map((id) => bed.kill(id)));
    await until((view) => view.nodes.every(({ id, state }) => lost.includes(id) === (state === 'down')));
  };
  await step('lose a zone', loseZone, { mayFail: true });
  await step('rest without the zone', () => bed.sleep(restMs));
  await step('get the zone back', async () => {
    for (const id of lost) await bed.start(id);
    await until((view) => isSpread(view, nodes));
  });
  await step('return leaders', () => until(hasEvenLeaders));

  await step('shrink', async () => {
    // As in `quorate nodes scale-down`, all drains start together.
    await Promise.all(ids.slice(FINAL_NODES).map((id) => admin.admin.removeNode(id)));
    await until((view) => isSpread(view, FINAL_NODES));
    await Promise.all(ids.slice(FINAL_NODES).map((id) => bed.kill(id)));
  });
  await step('verify', async () => {
    const { id } = await admin.admin.verify();
    await until(async () => (await admin.admin.verification(id))?.state !== 'running');
    const result = (await admin.admin.verification(id))?.result;
    if (result !== 'clean') violations.push(`verification: ${result}`);
  });
  await clients.readBack();
  violations.push(...[...clients.lost].map((path) => `lost write: ${path}`));
  return { writes: clients.acknowledged.length, violations };
}
