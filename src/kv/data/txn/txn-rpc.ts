/**
 * Carries the commands of two-phase commit to the leader of another shard: `RemoteShards` sends them, and
 * `serveTxnCommands` receives them. Every command is safe to repeat, so a call is retried through leader changes.
 */
import * as z from 'zod';
import type { GroupId, Replica } from '../../../raft/index.ts';
import { CONTROLLER_GROUP, ShardUnavailable } from '../../../shardctrl/index.ts';
import { keysInRanges } from '../../api/data/range-tally.ts';
import type { Span } from '../../api/telemetry/tracing.ts';
import type { Components } from '../../cluster/components.ts';
import { defineLeaderMethod } from '../../cluster/map/leader-call.ts';
import { Method } from '../../cluster/rpc/typed-rpc.ts';
import {
  type Blocked,
  decodeCommand,
  decodeResult,
  encodeCommand,
  encodeResult,
  type KvResult,
  LOCKED,
  type TxnId,
} from '../../storage/store/index.ts';
import { type Command, lastingRejection, type Participant, type Proposed } from './participant.ts';

/**
 * The timeout of a call, which is enough for a lock wait and a commit, or for an election. It is kept short because the
 * transaction holds its locks on other shards during the call.
 */
const CALL_MS = 2_000;
/** Extends the timeout for large commands, assuming at least 1 MB, 2,000 operations or 25,000 keys per second. */
const BYTES_PER_MS = 1_000;
const OPERATIONS_PER_MS = 2;
const RANGE_KEYS_PER_MS = 25;
const UNREACHABLE: Blocked = { kind: 'blocked', cause: 'unreachable' };

const bytes: z.ZodType<Uint8Array> = z.instanceof(Uint8Array);
const requestSchema = z.object({ shard: z.int(), command: bytes, wait: z.boolean() });
const txnMethod = defineLeaderMethod(Method.Txn, requestSchema, bytes);

export class RemoteShards {
  readonly #options: Components<'shardClient' | 'outages'>;

  constructor(options: Components<'shardClient' | 'outages'>) {
    this.#options = options;
  }

  /**
   * Runs a command on a shard's leader. If the shard does not respond in time, the result is `blocked` with the cause
   * `unreachable`. Unlike with other causes, the command may then have been applied, or be applied later.
   * @param wait whether the command may wait for locked keys
   */
  async send(
    shard: GroupId,
    command: Command<'txn_lock' | 'txn_prepare' | 'txn_finish' | 'txn_resolve'>,
    wait = false,
    span?: Span,
  ): Promise<KvResult> {
    const request = { shard, command: encodeCommand(command, 0), wait };
    const operations = 'part' in command && command.part.limitsStoredBytes ? command.part.success.length : 0;
    const rangeKeys = 'part' in command ? keysInRanges(command.part.ranges) : 0;
    const workMs =
      request.command.length / BYTES_PER_MS + operations / OPERATIONS_PER_MS + rangeKeys / RANGE_KEYS_PER_MS;
    const timeoutMs = CALL_MS + Math.floor(workMs);
    const { shardClient, outages } = this.#options;
    const reply = await shardClient.call(shard, txnMethod, request, timeoutMs, timeoutMs, { span }).catch((error) => {
      if (!(error instanceof ShardUnavailable)) throw error;
    });
    outages.recordCall(shard, reply !== undefined);
    const result = reply === undefined ? UNREACHABLE : decodeResult(reply);
    return result.kind === 'undecodable' ? UNREACHABLE : result;
  }

  /**
   * Probes the shards, and returns the first that does not respond, or null. Call it before taking any lock. An attempt
   * holds its locks while it waits for a shard, so without a probe, retries would keep the keys of healthy shards
   * locked throughout an outage.
   */
  async findUnreachable(shards: readonly GroupId[]): Promise<GroupId | null> {
    for (const shard of shards) if (!(await this.#options.outages.responds(shard))) return shard;
    return null;
  }
}

interface ServerOptions extends Components<'rpc' | 'host'> {
  readonly participant: Participant;
  readonly coordinator: { isRunning(id: TxnId): boolean };
}

/** Serves the calls of `RemoteShards` for the shards that this node leads, and redirects the other calls. */
export function serveTxnCommands(options: ServerOptions): void {
  options.rpc.serve(txnMethod, async ({ shard, command, wait }, _from, span) => {
    const replica = shard === CONTROLLER_GROUP ? undefined : options.host.get(shard);
    // The caller then repeats the command at the current leader, which is safe even after an unknown outcome.
    const redirect = () => ({ ok: false, leader: replica?.leaderNode ?? null }) as const;
    if (!replica?.isReadyLeader) return redirect();
    // Copied, so that a waiting command does not retain the receive buffer.
    const result = await execute(options, replica, Buffer.from(command), wait, span);
    const reply = result.kind === 'rejected' ? lastingRejection(result.reason) : result;
    return reply === null || reply.kind === 'unknown' ? redirect() : { ok: true, value: encodeResult(reply) };
  });
}

async function execute(
  { participant, coordinator }: ServerOptions,
  replica: Replica,
  data: Buffer,
  wait: boolean,
  span: Span | undefined,
): Promise<Proposed> {
  const decoded = decodeCommand(data);
  const command = 'command' in decoded ? decoded.command : null;
  switch (command?.kind) {
    case 'txn_lock':
      return participant.lock(replica, command, wait, { span });
    case 'txn_prepare':
      return participant.prepare(replica, command, wait, span);
    case 'txn_finish':
      return participant.release(replica, command, { span });
    case 'txn_resolve':
      // A shard with an old lock is asking this shard, the transaction's home, for the outcome. While this node still
      // coordinates the attempt, the response is "ask again later". Resolving would abort a solo commit that is only
      // waiting for other locks. For a shared commit it would be unsafe: the home stores nothing before the decision,
      // so it would report an abort, and the attempt could still commit after the other shard has unlocked its keys.
      return coordinator.isRunning(command.id) ? LOCKED : participant.release(replica, command, { span });
    default:
      throw new Error('invalid transaction command');
  }
}
