/**
 * Sets wall clocks far from true time: one while another node is away, one across a restart of all nodes, or all of them.
 * Keys that are written meanwhile and afterwards must live for their TTL, and not much longer.
 */
import type { SeededRandom } from '../../../../src/seeded-random.ts';
import { RECOVERY_TIMEOUT_MS } from '../../cluster/run-context.ts';
import type { SimNode } from '../../cluster/sim-node.ts';
import { awaited, get, put, send, sendAll, shardsWithKeys } from '../helpers/direct-requests.ts';
import type { Scenario, ScenarioContext } from '../scenario.ts';

const YEAR_MS = 365 * 86_400_000;
const ERRORS_MS = [-YEAR_MS, -60_000, -3_000, 3_000, 60_000, YEAR_MS];
/** Just after a large jump ahead, a node rejects writes, because they may have waited through a suspend. */
const AFTER_JUMP_MS = 1_500;
const TTL_MS = 4_000;
/** A key is gone within a second of its expiry. A shard's clock may also stand still for 2 s after a restart. */
const LATE_MS = 3_500;

export const wrongClocks: Scenario = { randomLabel: 'wrong clocks', probability: 0.3, play };

async function play(context: ScenarioContext, random: SeededRandom): Promise<void> {
  const { cluster, fail, until } = context;
  const shards = shardsWithKeys(context).filter(({ members }) => members.length >= 3);
  if (shards.length === 0) return;
  const { key, members } = random.pick(shards);
  const [wrong, absent] = random.shuffle([...members]) as [SimNode, SimNode];
  const running = cluster.nodes.filter(({ up }) => up);
  const errorMs = random.pick(ERRORS_MS);
  const variant = random.pick(['one clock', 'restart', 'all clocks'] as const);
  const shifted = variant === 'all clocks' ? running : [wrong];

  if (variant !== 'all clocks') absent.crash('kill');
  if (variant === 'restart') {
    const others = running.filter((node) => node !== absent);
    for (const node of others) node.crash('kill');
    await until(() => false, random.between(0, 10_000));
    for (const node of others) node.start();
  }
  for (const { clock } of shifted) clock!.jumpWall(errorMs);
  await until(() => false, random.between(AFTER_JUMP_MS, 12_000));
  if (!(await until(() => wrong.node?.clusterClock.hasTime === true, RECOVERY_TIMEOUT_MS))) {
    return fail(`${wrong.id} did not get the time`);
  }
  // The invariant checks that no shard's clock gains on this write when the right time returns.
  if (!(await sendAll(context, wrong, [put(key, 10, TTL_MS)], `with ${variant} wrong`))) return;
  if (!absent.up) absent.start();
  await until(() => false, random.between(0, 3_000));
  for (const { clock } of shifted) clock!.jumpWall(-errorMs);
  await until(() => false, AFTER_JUMP_MS);

  if (!(await sendAll(context, wrong, [put(key, 10, TTL_MS)], 'after correcting the clocks'))) return;
  await until(() => false, TTL_MS + LATE_MS);
  const read = await awaited(context, send(wrong, get(key)));
  if (read !== null && read.kind !== 'missing') fail(`a read ${LATE_MS} ms after expiry returned ${read.kind}`);
}
