/**
 * Sends the outcome of a two-phase commit to its *participants*, the shards other than the *home* whose log has decided
 * it. A participant keeps its keys locked until it has applied the outcome, so this file also tracks which participants
 * have confirmed a commit.
 */
import type { GroupId } from '../../../raft/index.ts';
import { shardName } from '../../../shardctrl/index.ts';
import { inSpan, type Span } from '../../api/telemetry/tracing.ts';
import type { Components } from '../../cluster/components.ts';
import type { Decision, TxnId } from '../../storage/store/index.ts';
import type { Command } from './participant.ts';
import type { RemoteShards } from './txn-rpc.ts';

type FinisherOptions = Components<'clock' | 'maps' | 'failed'> & { readonly remote: RemoteShards };

/**
 * Returns the command that applies an outcome on `shard`. A decision lists the shards whose votes counted, each with
 * the log index of its vote. Locks on any other shard are not part of the commit, so that shard is told to abort.
 * @param decision null if the attempt has aborted
 */
export function finishCommand(id: TxnId, decision: Decision | null, shard: GroupId): Command<'txn_finish'> {
  const prepareIndex = decision?.participants.find(([participant]) => participant === shard)?.[1];
  if (decision === null || prepareIndex === undefined) return { kind: 'txn_finish', id, commit: null };
  const { participants: _, ...outcome } = decision;
  return { kind: 'txn_finish', id, commit: { prepareIndex, ...outcome } };
}

export class Finisher {
  readonly #options: FinisherOptions;
  /**
   * The progress of each decision, by participant. The keys are the objects in the home's state machine, so an entry is
   * garbage collected once the home has deleted the decision. Confirmations are not replicated: a new leader sends the
   * decision to every participant again, which is harmless.
   */
  readonly #deliveries = new WeakMap<Decision, Map<GroupId, 'sending' | 'confirmed'>>();

  constructor(options: FinisherOptions) {
    this.#options = options;
  }

  /**
   * Starts sending the decision to each participant that has not confirmed it and has no call in flight. Returns true
   * once every participant has confirmed it or has retired (was removed by a reshard).
   *
   * The home must keep the decision until then. A participant that asks the home and finds no decision aborts, so the
   * transaction would be applied on some shards only.
   * @param mayWait sends in the next turn of the event loop, in which the home starts its next commit. A finish then
   *   shares the message and the append to the log with that commit's `txn_lock`.
   */
  commit(id: TxnId, decision: Decision, span?: Span, mayWait = false): boolean {
    const { clock, remote, maps, failed } = this.#options;
    const deliveries = this.#deliveries.getOrInsert(decision, new Map());
    const missing = decision.participants.filter(
      ([shard]) => deliveries.get(shard) !== 'confirmed' && !maps.retired.includes(shard),
    );
    for (const [shard] of missing) {
      if (deliveries.has(shard)) continue;
      deliveries.set(shard, 'sending');
      const phase = span?.child('txn finish', { 'quorate.shard': shardName(shard) });
      const send = (): void => {
        const sent = inSpan(phase, () => remote.send(shard, finishCommand(id, decision, shard), false, phase));
        sent.then(
          ({ kind }) => (kind === 'ok' ? deliveries.set(shard, 'confirmed') : deliveries.delete(shard)),
          failed,
        );
      };
      if (mayWait) clock.soon(send);
      else send();
    }
    return missing.length === 0;
  }

  /** Tells a shard to release the locks of an attempt. A shard that misses this asks the home later. */
  abort(id: TxnId, shard: GroupId): void {
    this.#options.remote.send(shard, finishCommand(id, null, shard)).catch(this.#options.failed);
  }
}
