/**
 * In some runs, keeps a node stopped until it is declared down, twice, and adds shards during the second outage.
 * Outages in the fault phase are rarely long enough to affect placement.
 */
import { submitAdmin, TIMEOUT_MS } from '../cluster/admin-calls.ts';
import { newestMap } from '../cluster/newest-map.ts';
import { RECOVERY_TIMEOUT_MS, type RunContext } from '../cluster/run-context.ts';
import type { SimNode } from '../cluster/sim-node.ts';

const PROBABILITY = 0.25;
/** A node is declared down after 10 s of silence. */
const OUTAGE_MS = 15_000;
const MORE_SHARDS = 2;

export async function checkLongOutage(run: RunContext, node: SimNode): Promise<void> {
  const { cluster, fail, random, until } = run;
  const { nodes, shards } = newestMap(cluster.nodes)!;
  const isDispensable = shards.every(({ members }) => members.length >= 3 && members.length < nodes.length);
  const areHealthy = nodes.every(
    ({ id }) => cluster.node(id).diskFault === 'none' && !cluster.node(id).fatalErrorPending,
  );
  if (!isDispensable || !areHealthy || !random.fork('long absence').chance(PROBABILITY)) return;
  await until(() => false, OUTAGE_MS);
  if (!(await restart(run, node))) return;
  node.crash('kill');
  await until(() => false, OUTAGE_MS);
  const more = { shards: shards.length + MORE_SHARDS, dry_run: false, max_pause_ms: TIMEOUT_MS };
  const owners = (): number => newestMap(cluster.nodes)!.shards.filter(({ slots }) => slots.length > 0).length;
  const begun = await submitAdmin(run, (admin) => [admin.reshard(more, TIMEOUT_MS)]);
  if (begun && !(await until(() => owners() === more.shards, RECOVERY_TIMEOUT_MS)))
    fail(`new shards get no slots while ${node.id} is down: ${cluster.describe()}`);
  await restart(run, node);
}

async function restart({ cluster, fail, until }: RunContext, node: SimNode): Promise<boolean> {
  node.start();
  const back = await until(() => cluster.isSettled(), RECOVERY_TIMEOUT_MS);
  if (!back) fail(`cluster did not settle after ${node.id} returned: ${cluster.describe()}`);
  return back;
}
