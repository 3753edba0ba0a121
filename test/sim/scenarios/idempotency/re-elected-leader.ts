/**
 * Deposes a leader with a replicated but uncommitted write, then re-elects it. It retries the write into the log that
 * holds the first attempt. That entry must stay unchanged, and the write must take effect once.
 */

import type { KvRequest } from '../../../../src/kv/api/index.js';
import { MessageType } from '../../../../src/raft/core/index.js';
import type { Message } from '../../../../src/raft/index.js';
import { without } from '../../../support/raft-frames.js';
import { keysOf, PATIENCE_MS } from '../helpers/client-requests.js';
import { awaited, send } from '../helpers/direct-requests.js';
import { type WholeShard, wholeShards } from '../helpers/healthy-shards.js';
import type { Epilogue, Stage } from '../scenario.js';

/** Several election timeouts. Either step may time out if the controller moves the replica. */
const STEP_MS = 6_000;
/** Too large for Node's buffer pool, so the command enters the log without being copied. */
const VALUE_BYTES = 32 * 1024;

export const reElectedLeader: Epilogue = {
  name: 're-elected leader',
  likelihood: 0.15,
  async play(stage, random) {
    const shards = wholeShards(stage, 2);
    if (shards.length === 0) return;
    const shard = random.pick(shards);
    const [key] = keysOf(shard, 're-elected', 1);
    if (key === undefined) return;
    const answer = send(stage.cluster.node(shard.leader.node), creation(key), PATIENCE_MS);
    await deposeAndElect(stage, shard);
    const outcome = await awaited(stage, answer);
    if (outcome !== null && outcome.kind !== 'stored')
      stage.fail(`a create retried across two terms returned ${JSON.stringify(outcome)}`);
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

const asksForVotes = ({ type }: Message): boolean => type === MessageType.PreVote || type === MessageType.Vote;

async function deposeAndElect({ network, until }: Stage, { id, leader }: WholeShard): Promise<void> {
  let deaf = true;
  network.filterRaft((frame, from, to) =>
    from === leader.node
      ? frame
      : without(frame, id, (message) => asksForVotes(message) || (deaf && to === leader.node)),
  );
  await until(() => !leader.replica.isReadyLeader, STEP_MS);
  deaf = false;
  await until(() => leader.replica.isReadyLeader, STEP_MS);
  network.filterRaft(null);
}
