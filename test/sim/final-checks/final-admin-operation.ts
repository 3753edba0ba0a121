/**
 * Some runs end with an order that has to be carried out. Amid faults these are seldom possible, and one that gets stuck is set going again by
 * the next crash or the next map: here nothing else happens.
 */
import { formatSlots, normalizeSlots, type ShardMap, shardName } from '../../../src/shardctrl/index.js';
import type { SimRandom } from '../../support/random.js';
import { ask, TIMEOUT_MS } from '../cluster/admin-calls.js';
import { newestMap } from '../cluster/newest-map.js';
import { CALM_LIMIT_MS, type Run } from '../cluster/run-context.js';

const LIKELIHOOD = 0.3;
/** Where there are nodes enough, which is seldom. */
const TWO_DRAINS = 0.6;
/** Several questions to the controller come to nothing meanwhile. */
const CUT_OFF_MS = 3_000;
/** What takes longer ends when the node is back. */
const MERGE_MS = 15_000;

type Order = (run: Run, map: ShardMap, random: SimRandom) => Promise<void>;

/** False: there is none in this run. */
export async function giveLastOrder(run: Run): Promise<boolean> {
  const { cluster, fail, until } = run;
  const map = newestMap(cluster.nodes)!;
  const random = run.random.fork('last order');
  const order = drawOrder(run, map, random);
  if (order === null) return false;
  await order(run, map, random);
  if (!(await until(() => cluster.inOrder(), CALM_LIMIT_MS)))
    fail(`the last order, ${order.name}, is not carried out: ${cluster.describe()}`);
  return true;
}

function drawOrder(run: Run, map: ShardMap, random: SimRandom): Order | null {
  const { nodes, shards } = map;
  if (damagedReplicas(run, map).length > 0) return dismissDamaged;
  if (nodes.some(({ id }) => run.cluster.node(id).harm !== 'none')) return null;
  const needed = Math.max(3, ...shards.map(({ members }) => members.length));
  if (nodes.length >= needed + 2 && random.chance(TWO_DRAINS)) return drainTwo;
  if (!random.chance(LIKELIHOOD)) return null;
  return shards.every(({ members }) => members.length >= 3) && random.chance(0.5) ? dismissAndCutOff : gather;
}

/** Of shards that can do without them. */
const damagedReplicas = ({ cluster }: Run, { shards }: ShardMap): { readonly shard: number; readonly node: string }[] =>
  shards.flatMap(({ id: shard, members }) =>
    members.flatMap(({ node }) =>
      members.length >= 3 && cluster.node(node).node?.host.unopenedGroups().includes(shard) ? [{ shard, node }] : [],
    ),
  );

/** What an operator does about a replica that could not be opened (F34). Its node has to be rid of it then. */
async function dismissDamaged(run: Run, map: ShardMap, random: SimRandom): Promise<void> {
  const { shard, node } = random.pick(damagedReplicas(run, map));
  await dismiss(run, shard, node);
}

const isDismissed = ({ cluster }: Run, shard: number, node: string): boolean =>
  !cluster.node(node).node!.maps.membersOf(shard).includes(node);

/** Until the node knows of it. */
export async function dismiss(run: Run, shard: number, node: string): Promise<void> {
  const begun = await ask(run, (admin) => [
    admin.changeMembers({ id: shardName(shard), add: [], remove: [node] }, TIMEOUT_MS),
  ]);
  if (begun && !(await run.until(() => isDismissed(run, shard, node), CALM_LIMIT_MS)))
    run.fail(`${node} stays a member of ${shardName(shard)}`);
}

/** The emptiest node would be the best place for what the fullest holds, were it not to go, too. */
async function drainTwo(run: Run, { nodes, shards }: ShardMap): Promise<void> {
  const { cluster, fail, until } = run;
  const load = (id: string): number => shards.filter(({ members }) => members.some(({ node }) => node === id)).length;
  const ids = nodes.map(({ id }) => id).sort((a, b) => load(a) - load(b));
  const leaving = [ids.at(-1)!, ids[0]!];
  if (!(await ask(run, (admin) => leaving.map((id) => admin.removeNode({ id }, TIMEOUT_MS))))) return;
  const left = (id: string): boolean => cluster.gone().includes(id) && cluster.node(id).engines.length === 0;
  if (!(await until(() => leaving.every(left), CALM_LIMIT_MS)))
    fail(`${leaving} have not both left, with nothing on their disks: ${cluster.describe()}`);
}

/** One slot of each shard goes to one of them, which has its own already (F58). Then all do, by keys, of which most have none. */
async function gather(run: Run, { shards }: ShardMap, random: SimRandom): Promise<void> {
  const owners = shards.filter(({ slots }) => slots.length > 0);
  const slots = formatSlots(normalizeSlots(owners.map(({ slots: [range] }) => [range![0], range![0]])));
  const to = shardName(random.pick(owners).id);
  await ask(run, (admin) => [admin.move({ slots, to, dry_run: false }, TIMEOUT_MS)]);
  if (random.chance(0.5) && (await run.until(() => run.cluster.planOver(), CALM_LIMIT_MS)))
    await ask(run, (admin) => [
      admin.reshard({ shards: 1, by: 'keys', dry_run: false, max_pause_ms: TIMEOUT_MS }, TIMEOUT_MS),
    ]);
}

/**
 * A node learns that it is a member no longer, and cannot have that confirmed for a while. No later map reminds it; or the shard is retired
 * meanwhile, which it hears while it still asks (F59).
 */
async function dismissAndCutOff(run: Run, { shards }: ShardMap, random: SimRandom): Promise<void> {
  const { cluster, network, until } = run;
  const shard = shards.at(-1)!;
  const { node } = random.pick(shard.members);
  const forget = cluster.node(node).node!.maps.onChange(() => {
    if (isDismissed(run, shard.id, node)) network.isolate(node, cluster.nodes);
  });
  await dismiss(run, shard.id, node);
  forget();
  await until(() => false, CUT_OFF_MS);
  if (shards.length > 1 && random.chance(0.5)) {
    await ask(run, (admin) => [
      admin.reshard({ shards: shards.length - 1, dry_run: false, max_pause_ms: TIMEOUT_MS }, TIMEOUT_MS),
    ]);
    await until(() => newestMap(cluster.nodes)!.shards.length < shards.length, MERGE_MS);
  }
  network.heal();
}
