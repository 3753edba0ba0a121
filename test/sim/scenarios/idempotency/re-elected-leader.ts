/**
 * Deposes a leader with a replicated but uncommitted write, then re-elects it. It retries the write into the log that
 * holds the first attempt. That entry must stay unchanged, and the write must take effect once.
 */

import type { KvRequest } from '../../../../src/kv/api/index.ts';
import { MessageType } from '../../../../src/raft/core/index.ts';
import type { Message } from '../../../../src/raft/index.ts';
import { dropMessages } from '../../../support/transport/raft-frames.ts';
import { keysOf, REQUEST_TIMEOUT_MS } from '../helpers/client-requests.ts';
import { awaited, send } from '../helpers/direct-requests.ts';
import { type HealthyShard, healthyShards } from '../helpers/healthy-shards.ts';
import type { Scenario, ScenarioContext } from '../scenario.ts';

/** Several election timeouts. Either step may time out if the controller moves the replica. */
const STEP_MS = 6_000;
/** Too large for Node's buffer pool, so the command enters the log without being copied. */
const VALUE_BYTES = 32 * 1024;

export const reElectedLeader: Scenario = {
  randomLabel: 're-elected leader',
  probability: 0.15,
  async play(context, random) {
    const shards = healthyShards(context, 2);
    if (shards.length === 0) return;
    const shard = random.pick(shards);
    const [key] = keysOf(shard, 're-elected', 1);
    if (key === undefined) return;
    const result = send(context.cluster.node(shard.leader.node), creation(key), REQUEST_TIMEOUT_MS);
    await deposeAndElect(context, shard);
    const outcome = await awaited(context, result);
    if (outcome !== null && outcome.kind !== 'stored')
      context.fail(`a create retried across two terms returned ${JSON.stringify(outcome)}`);
  },
};

/** The idempotency key allows the retry, and the condition would fail if the write were applied twice. */
const creation = (key: string): KvRequest => ({
  kind: 'put',
  key: Buffer.from(key),
  value: Buffer.alloc(VALUE_BYTES, 'once'),
  contentType: 'text/plain',
  ttlMs: 0,
  condition: { kind: 'absent' },
  idempotency: { key, fingerprint: new Uint8Array(16) },
});

const isVoteRequest = ({ type }: Message): boolean => type === MessageType.PreVote || type === MessageType.Vote;

async function deposeAndElect({ network, until }: ScenarioContext, { id, leader }: HealthyShard): Promise<void> {
  let isolated = true;
  network.filterRaft((frame, from, to) =>
    from === leader.node
      ? frame
      : dropMessages(frame, id, (message) => isVoteRequest(message) || (isolated && to === leader.node)),
  );
  await until(() => !leader.replica.isReadyLeader, STEP_MS);
  isolated = false;
  await until(() => leader.replica.isReadyLeader, STEP_MS);
  network.filterRaft(null);
}
