/**
 * In some runs, keeps a node stopped until it is declared down, twice, and adds shards during the second outage.
 * Outages in the fault phase are rarely long enough to affect placement.
 */
import { ask, TIMEOUT_MS } from '../cluster/admin-calls.js';
import { newestMap } from '../cluster/newest-map.js';
import { CALM_LIMIT_MS, type Run } from '../cluster/run-context.js';
import type { SimNode } from '../cluster/sim-node.js';

const LIKELIHOOD = 0.25;
/** A node is declared down after 10 s of silence. */
const AWAY_MS = 15_000;
const MORE_SHARDS = 2;

export async function stayAway(run: Run, node: SimNode): Promise<void> {
  const { cluster, fail, random, until } = run;
  const { nodes, shards } = newestMap(cluster.nodes)!;
  const canDoWithoutIt = shards.every(({ members }) => members.length >= 3 && members.length < nodes.length);
  const areSound = nodes.every(({ id }) => cluster.node(id).harm === 'none' && !cluster.node(id).doomed);
  if (!canDoWithoutIt || !areSound || !random.fork('long absence').chance(LIKELIHOOD)) return;
  await until(() => false, AWAY_MS);
  if (!(await comeBack(run, node))) return;
  node.crash('kill');
  await until(() => false, AWAY_MS);
  const more = { shards: shards.length + MORE_SHARDS, dry_run: false, max_pause_ms: TIMEOUT_MS };
  const owners = (): number => newestMap(cluster.nodes)!.shards.filter(({ slots }) => slots.length > 0).length;
  const begun = await ask(run, (admin) => [admin.reshard(more, TIMEOUT_MS)]);
  if (begun && !(await until(() => owners() === more.shards, CALM_LIMIT_MS)))
    fail(`new shards get no slots while ${node.id} is down: ${cluster.describe()}`);
  await comeBack(run, node);
}

async function comeBack({ cluster, fail, until }: Run, node: SimNode): Promise<boolean> {
  node.start();
  const back = await until(() => cluster.inOrder(), CALM_LIMIT_MS);
  if (!back) fail(`cluster did not settle after ${node.id} returned: ${cluster.describe()}`);
  return back;
}
