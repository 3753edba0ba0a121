/**
 * The `lost_response` fault: breaks connections just after a write without an idempotency key is applied, then deletes
 * the key. This exposes a client or node that retries the write or reports it as rejected.
 */

import type { KvCommand, KvResult } from '../../../../src/kv/storage/store/index.ts';
import type { SeededRandom } from '../../../../src/seeded-random.ts';
import { type SlotRanges, slotOfKey } from '../../../../src/shardctrl/index.ts';
import type { SimScheduler } from '../../../support/clock.ts';
import type { SimNetwork } from '../../../support/network.ts';
import type { SimHttp } from '../../../support/sim-http.ts';
import type { SimNode } from '../../cluster/sim-node.ts';
import type { Trace } from '../../common/trace.ts';
import { leaderOf, type ReplicaView } from '../../invariants/invariant.ts';

export interface LostResponsesOptions {
  readonly scheduler: SimScheduler;
  readonly network: Pick<SimNetwork, 'resetConnection'>;
  readonly http: Pick<SimHttp, 'resetConnections'>;
  readonly nodes: readonly Pick<SimNode, 'id'>[];
  readonly random: SeededRandom;
  readonly trace: Trace;
  readonly leaders: () => readonly ReplicaView[];
  /** Makes clients delete keys in these slots. */
  readonly remove: (slots: SlotRanges) => void;
}

const PROBABILITY = 0.5;
/** Long enough to catch the response. */
const BROKEN_MS = 40;
/** Minimum interval per kind of condition. Conditional writes are rare and have their own retry rules. */
const INTERVAL_MS = 1_500;

export class LostResponses {
  readonly #options: LostResponsesOptions;
  readonly #nextMs = new Map<string, number>();

  constructor(options: LostResponsesOptions) {
    this.#options = options;
  }

  applied(command: KvCommand, result: KvResult, group: number): void {
    const { http, leaders, network, nodes, random, remove, scheduler, trace } = this.#options;
    if (command.kind !== 'put' || command.idempotency !== null || result.kind !== 'stored') return;
    const leader = leaderOf(leaders(), group)?.node;
    const { kind } = command.condition;
    if (leader === undefined || scheduler.nowMs < (this.#nextMs.get(kind) ?? 0) || !random.chance(PROBABILITY)) return;
    this.#nextMs.set(kind, scheduler.nowMs + INTERVAL_MS);
    const slot = slotOfKey(command.key);
    const byClient = random.chance(0.5);
    scheduler.after(0, () => {
      trace.add('nemesis', `dropping the response from ${leader} to a write in slot ${slot}`);
      if (byClient) http.resetConnections(BROKEN_MS);
      else for (const { id } of nodes) if (id !== leader) network.resetConnection(id, leader);
    });
    scheduler.after(random.between(0, random.pick([5, 100])), () => remove([[slot, slot]]));
  }
}
