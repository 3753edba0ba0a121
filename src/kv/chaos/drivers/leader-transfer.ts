/** Transfers a random shard's leadership. The API has no equivalent for the controller. */

import type { SeededRandom } from '../../../seeded-random.ts';
import type { ClusterView, LeaderView } from '../../client/index.ts';
import { type AdminContext, callRandomNode, describeFailure } from './admin-context.ts';
import { votersOf } from './node-replacement.ts';

/** Does nothing if no shard has another voter. */
export async function transferLeader(ports: AdminContext, random: SeededRandom): Promise<void> {
  const { monitor, journal, reportViolation } = ports;
  const drawn = drawTransfer(monitor.view, random);
  if (drawn === null) return;
  const { shard, to } = drawn;
  const span = journal.begin('members:leader', `leader of ${shard} to ${to}`, 'members');
  const outcome = await callRandomNode<LeaderView>(ports, random, {
    method: 'POST',
    path: `/v1/admin/shards/${shard}/transfer-leader`,
    body: { to },
    // The target may have been removed from the shard in the meantime.
    allowedCodes: ['invalid_argument'],
  });
  if (outcome.kind === 'ok' && outcome.value.leader !== to)
    reportViolation(`transfer of ${shard} to ${to} returned leader ${outcome.value.leader}`);
  journal.end(span, outcome.kind === 'ok' ? `in term ${outcome.value.term}` : describeFailure(outcome));
}

function drawTransfer(
  view: ClusterView | null,
  random: SeededRandom,
): { readonly shard: string; readonly to: string } | null {
  const choices = (view?.shards ?? []).flatMap((shard) => {
    const others = votersOf(shard).filter((node) => node !== shard.leader);
    return others.length === 0 ? [] : [{ shard: shard.id, others }];
  });
  if (choices.length === 0) return null;
  const { shard, others } = random.pick(choices);
  return { shard, to: random.pick(others) };
}
