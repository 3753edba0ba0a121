/**
 * Delays a balance request until one of its slots has moved elsewhere. No resulting plan may take slots from a shard
 * that does not own them, which the accounting invariant checks.
 */

import type { PlanView } from '../../../../src/kv/api/index.ts';
import { Method } from '../../../../src/kv/cluster/rpc/typed-rpc.ts';
import type { SeededRandom } from '../../../../src/seeded-random.ts';
import {
  CONTROLLER_GROUP,
  containsSlot,
  MIN_LIMIT_PERCENT,
  type ShardEntry,
  slotOfKey,
} from '../../../../src/shardctrl/index.ts';
import { bodyOf, requestedMethod } from '../../../support/transport/rpc-frames.ts';
import { TIMEOUT_MS } from '../../cluster/admin-calls.ts';
import { RECOVERY_TIMEOUT_MS } from '../../cluster/run-context.ts';
import { DRY_RUN_PAUSE_MS } from '../../common/constants.ts';
import { awaitSettled, isFaultTolerant, leaderNodeOf, mapOf, tryAdmin } from '../helpers/membership.ts';
import type { Scenario, ScenarioContext } from '../scenario.ts';

export const lateBalance: Scenario = { randomLabel: 'a balance comes late', probability: 0.05, play };

const HOT_KEYS = 16;
const NAMES = 300;
/** Enough to reach the minimum load for balancing over the one-minute window. */
const READS = 3_000;
const READ = { kind: 'get', consistency: 'stale', maxStalenessMs: null } as const;
const CONTEXT = { timeoutMs: 500, noForward: true, requestId: 'heat' };
const READS_MS = 50;
/** Long enough to move one slot, but within the proposal's timeout. */
const LATE_MS = 1_500;
const LIMITS = { dry_run: false, max_pause_ms: TIMEOUT_MS };

async function play(context: ScenarioContext, random: SeededRandom): Promise<void> {
  const { cluster, fail, network, until } = context;
  const owners = mapOf(context).shards.filter(({ slots }) => slots.length > 0);
  if (!isFaultTolerant(context) || owners.length < 2) return;
  const shown = await overload(context, random.pick(owners));
  const move = shown?.moves.find(({ slot_count }) => slot_count > 1);
  if (move === undefined) return;
  const entryNode = random.pick(
    mapOf(context).nodes.filter(({ id }) => id !== leaderNodeOf(context, CONTROLLER_GROUP)),
  );
  const { clock, node } = cluster.node(entryNode.id);
  let [proposed, answered] = [false, false];
  network.delayRpc((frame) => {
    proposed ||= proposesBalance(frame);
    return proposesBalance(frame);
  }, LATE_MS);
  clock!.run(async () => {
    await node!.admin.startBalance(LIMITS, TIMEOUT_MS);
    answered = true;
  });
  await until(() => proposed || answered, RECOVERY_TIMEOUT_MS);
  const slots = `${Number.parseInt(move.slots, 10)}`;
  await tryAdmin(context, (admin) => admin.move({ slots, to: move.to, ...LIMITS }, TIMEOUT_MS));
  if (!(await until(() => answered, RECOVERY_TIMEOUT_MS))) fail('the delayed balance request timed out');
  network.clearRpcDelays();
  await awaitSettled(context, 'a delayed balance request');
}

/** Overloads the shard and returns the resulting balance dry run, or null. */
async function overload(context: ScenarioContext, { id, slots, members }: ShardEntry): Promise<PlanView | null> {
  const keys = Array.from({ length: NAMES }, (_, i) => Buffer.from(`hot/${i}`))
    .filter((key) => containsSlot(slots, slotOfKey(key)))
    .slice(0, HOT_KEYS);
  if (keys.length === 0) return null;
  const { clock, node } = context.cluster.node(leaderNodeOf(context, id) ?? members[0]!.node);
  clock!.run(() => {
    for (let i = 0; i < READS; i++) node!.kv.execute({ ...READ, key: keys[i % keys.length]! }, CONTEXT, () => {});
  });
  await context.until(() => false, READS_MS);
  await tryAdmin(context, (admin) => admin.setBalance({ limit_percent: MIN_LIMIT_PERCENT }, TIMEOUT_MS));
  return tryAdmin(context, (admin) =>
    admin.startBalance({ dry_run: true, max_pause_ms: DRY_RUN_PAUSE_MS }, TIMEOUT_MS),
  );
}

const proposesBalance = (frame: Uint8Array): boolean =>
  requestedMethod(frame) === Method.Controller &&
  (bodyOf(frame) as { readonly command?: { readonly kind: string } }).command?.kind === 'balance';
