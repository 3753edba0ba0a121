/**
 * The `controller_outage` fault: the controller loses its quorum just as slots are frozen, and the Install is delayed.
 * The source must thaw the slots on its own, because the write pause may not depend on the controller
 * (docs/design/migration.md).
 *
 * Sometimes the Fence is delayed too. The slots must then stay frozen, since the Install could still succeed.
 */

import type { KvCommand, KvResult, KvStateMachine } from '../../../../src/kv/storage/store/index.ts';
import type { SeededRandom } from '../../../../src/seeded-random.ts';
import { type ControllerStateMachine, SlotState } from '../../../../src/shardctrl/index.ts';
import type { SimScheduler } from '../../../support/clock.ts';
import type { SimNetwork } from '../../../support/network.ts';
import { dropMessages } from '../../../support/transport/raft-frames.ts';
import { isStepOf } from '../../../support/transport/rpc-frames.ts';
import type { Trace } from '../../common/trace.ts';
import { newestLeaderOf, type ReplicaView } from '../../invariants/invariant.ts';

export interface ControllerOutageOptions {
  readonly scheduler: SimScheduler;
  readonly network: Pick<SimNetwork, 'filterRaft' | 'delayRpc'>;
  readonly random: SeededRandom;
  readonly trace: Trace;
  /** Leaders whose process is not paused. */
  readonly leaders: () => readonly ReplicaView[];
  readonly failed: (what: string) => void;
}

type Freeze = Extract<KvCommand, { readonly kind: 'freeze' }>;

const PROBABILITY = 0.5;
/** Probability that the Fence is delayed as well. */
const LATE_FENCE_PROBABILITY = 0.3;
/** A 5 s pause budget, the driver's 2 s to thaw, and a few retries. */
const THAWED_MS = 16_000;
const INTERVAL_MS = 10_000;
/** Interval for checking that both shards keep their leaders. */
const POLL_MS = 500;
/** A commit that takes more polls than this is blocked by a full disk, which would block a thaw too. */
const COMMIT_POLLS = 4;

/** Identifies an uninterrupted leadership by node and term. null: no leader. */
const leadershipOf = (view: ReplicaView | undefined): string | null =>
  view === undefined ? null : `${view.node} ${view.replica.term}`;

export class ControllerOutage {
  readonly #options: ControllerOutageOptions;
  readonly #installed = new Set<number>();
  #nextMs = 0;
  #active = true;

  constructor(options: ControllerOutageOptions) {
    this.#options = options;
  }

  applied(command: KvCommand, result: KvResult, group: number): void {
    const { random, scheduler } = this.#options;
    if (command.kind === 'install' && result.kind === 'installed') this.#installed.add(command.move);
    if (command.kind !== 'freeze' || result.kind !== 'frozen') return;
    if (scheduler.nowMs >= this.#nextMs && random.chance(PROBABILITY)) this.#startOutage(command, group);
  }

  #startOutage(freeze: Freeze, from: number): void {
    const { leaders, network, random, scheduler, trace } = this.#options;
    const controller = newestLeaderOf(leaders(), 0)?.replica.machine as ControllerStateMachine | undefined;
    const to = controller?.batches().find(({ move }) => move === freeze.move)?.to;
    if (to === undefined) return;
    const leadershipsOf = (): readonly (string | null)[] =>
      [from, to].map((shard) => leadershipOf(newestLeaderOf(leaders(), shard)));
    const before = leadershipsOf();
    // Local calls cannot be delayed.
    if (newestLeaderOf(leaders(), from)?.node === newestLeaderOf(leaders(), to)?.node) return;
    this.#nextMs = scheduler.nowMs + THAWED_MS + INTERVAL_MS;
    const late: readonly KvCommand['kind'][] = random.chance(LATE_FENCE_PROBABILITY)
      ? ['install', 'fence']
      : ['install'];
    trace.add('nemesis', `controller loses its quorum; delaying ${late.join(', ')} of move ${freeze.move}`);
    network.filterRaft((frame) => dropMessages(frame, 0, () => true));
    network.delayRpc((frame) => isStepOf(frame, freeze.move, late), THAWED_MS);
    // A thaw is only required if both shards keep a leader that can commit.
    let mustThaw = !late.includes('fence');
    const logs: (readonly number[])[] = [];
    for (let afterMs = 0; afterMs <= THAWED_MS; afterMs += POLL_MS) {
      scheduler.after(afterMs, () => {
        mustThaw &&= leadershipsOf().every((leadership, i) => leadership !== null && leadership === before[i]);
        if (!mustThaw) return;
        const replicas = [from, to].map((shard) => newestLeaderOf(leaders(), shard)!.replica);
        logs.push(replicas.map(({ lastIndex }) => lastIndex));
        const due = logs.at(-1 - COMMIT_POLLS);
        mustThaw = due === undefined || replicas.every(({ commit }, i) => commit >= due[i]!);
      });
    }
    scheduler.after(THAWED_MS, () => {
      if (!this.#active) return;
      this.#endOutage();
      if (mustThaw) this.#checkThawed(freeze, from);
    });
  }

  #checkThawed({ move, slots }: Freeze, from: number): void {
    const source = newestLeaderOf(this.#options.leaders(), from)?.replica.machine as KvStateMachine | undefined;
    const slot = slots[0]![0];
    if (source?.stateOf(slot) !== SlotState.Frozen || source.moveOf(slot) !== move || this.#installed.has(move)) return;
    this.#options.failed(`slot ${slot} of s${from} is frozen by move ${move} after ${THAWED_MS} ms`);
  }

  #endOutage(): void {
    this.#options.trace.add('nemesis', 'controller regains its quorum');
    this.#options.network.filterRaft(null);
  }

  end(): void {
    this.#active = false;
    this.#options.network.filterRaft(null);
  }
}
