/**
 * Stops two members of a group, together or one after the other, while a spare node exists. No group that could have
 * been repaired may be left without a majority.
 */

import type { SeededRandom } from '../../../../src/seeded-random.ts';
import { groupName, groupOf, groupsOf, hasMajority, nodesOf } from '../../../../src/shardctrl/index.ts';
import { RECOVERY_TIMEOUT_MS } from '../../cluster/run-context.ts';
import { put, sendAll, shardsWithKeys } from '../helpers/direct-requests.ts';
import { isFaultTolerant, MIN_MEMBERS, mapOf } from '../helpers/membership.ts';
import type { Scenario, ScenarioContext } from '../scenario.ts';

export const stopOfRequiredNode: Scenario = { randomLabel: 'stop of a required node', probability: 0.2, play };

/** Enough to move a replica of every group on slow disks. */
const REPAIR_MS = 120_000;

async function play(context: ScenarioContext, random: SeededRandom): Promise<void> {
  const { cluster, fail, until, trace } = context;
  const map = mapOf(context);
  if (!isFaultTolerant(context) || map.nodes.length <= MIN_MEMBERS) return;
  const shards = shardsWithKeys(context);
  const leaving = random.shuffle(nodesOf(random.pick(groupsOf(map))[1])).slice(0, 2);
  const [first, second] = [cluster.node(leaving[0]!), cluster.node(leaving[1]!)];
  const staying = map.nodes.map(({ id }) => id).filter((id) => !leaving.includes(id));
  const how = random.pick(['together', 'in turn', 'after a crash'] as const);
  const repairable = groupsOf(map).flatMap(([group, entry]) => {
    const members = nodesOf(entry);
    const survivesFirst = how !== 'after a crash' || hasMajority(members, (id) => id !== first.id);
    const available = staying.filter((id) => members.includes(id) || !entry.avoids.includes(id));
    return survivesFirst && 2 * available.length > members.length ? group : [];
  });
  trace.add('nemesis', `${leaving.join(' and ')} stop ${how}`);

  if (how === 'after a crash') first.crash('power-cut');
  else first.stop(() => {}, REPAIR_MS);
  if (how === 'in turn' && !(await until(() => !first.up, REPAIR_MS + RECOVERY_TIMEOUT_MS))) return;
  second.stop(() => {}, REPAIR_MS);
  if (!(await until(() => !first.up && !second.up, REPAIR_MS + RECOVERY_TIMEOUT_MS))) return;

  const when = `after ${leaving.join(' and ')} stopped ${how}`;
  for (const group of repairable) {
    const members = nodesOf(groupOf(mapOf(context), group)!);
    if (!hasMajority(members, (id) => staying.includes(id)))
      return fail(`${groupName(group)} (${members.join(', ')}) has no majority ${when}`);
  }
  const writes = shards.filter(({ id }) => repairable.includes(id)).map(({ key }) => put(key, 10));
  await sendAll(context, cluster.node(random.pick(staying)), writes, when);
}
