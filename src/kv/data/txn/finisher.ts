/** Tells participants the outcome of a transaction, and tracks which decisions all of them have applied. */
import type { GroupId } from '../../../raft/index.js';
import { shardName } from '../../../shardctrl/index.js';
import { inSpan, type Span } from '../../api/telemetry/tracing.js';
import type { ShardMapCache } from '../../cluster/map/shard-map-cache.js';
import type { Decision, TxnId } from '../../storage/store/index.js';
import type { Command } from './participant.js';
import type { RemoteShards } from './txn-rpc.js';

interface FinisherOptions {
  readonly remote: RemoteShards;
  readonly maps: ShardMapCache;
  readonly failed: (error: unknown) => void;
}

type Delivery = 'sending' | 'confirmed';

/** Returns the command that applies a decision on `shard`. Aborts unless the decision lists the shard. */
export function finishCommand(id: TxnId, decision: Decision | null, shard: GroupId): Command<'txn_finish'> {
  const prepareIndex = decision?.participants.find(([participant]) => participant === shard)?.[1];
  if (decision === null || prepareIndex === undefined) return { kind: 'txn_finish', id, commit: null };
  const { participants: _, ...outcome } = decision;
  return { kind: 'txn_finish', id, commit: { prepareIndex, ...outcome } };
}

export class Finisher {
  readonly #options: FinisherOptions;
  /**
   * Keyed by the state machine's own objects, so that an entry goes away with its record. Confirmations are not
   * replicated: a new leader sends the decision to every participant again, which is harmless.
   */
  readonly #deliveries = new WeakMap<Decision, Map<GroupId, Delivery>>();

  constructor(options: FinisherOptions) {
    this.#options = options;
  }

  /**
   * Sends the decision to the participants that lack it. Returns true once all have confirmed it or have retired. The
   * record must be kept until then, because a participant that finds no record aborts its part.
   */
  commit(id: TxnId, decision: Decision, span?: Span): boolean {
    const { remote, maps, failed } = this.#options;
    const deliveries = this.#deliveries.get(decision) ?? new Map<GroupId, Delivery>();
    this.#deliveries.set(decision, deliveries);
    const missing = decision.participants.filter(
      ([shard]) => deliveries.get(shard) !== 'confirmed' && !maps.retired.includes(shard),
    );
    for (const [shard] of missing) {
      if (deliveries.has(shard)) continue;
      deliveries.set(shard, 'sending');
      const phase = span?.child('txn finish', { 'quorate.shard': shardName(shard) });
      const sent = inSpan(phase, () => remote.send(shard, finishCommand(id, decision, shard), false, phase));
      sent.then(({ kind }) => (kind === 'ok' ? deliveries.set(shard, 'confirmed') : deliveries.delete(shard)), failed);
    }
    return missing.length === 0;
  }

  /** Best effort: a participant that misses the abort learns of it through recovery. */
  abort(id: TxnId, shard: GroupId): void {
    this.#options.remote.send(shard, finishCommand(id, null, shard)).catch(this.#options.failed);
  }
}
