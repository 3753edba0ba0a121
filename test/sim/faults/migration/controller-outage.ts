/**
 * The `controller_outage` fault: the controller loses its quorum just as slots are frozen, and the Install is delayed.
 * The source must thaw the slots on its own, because the write pause may not depend on the controller
 * (docs/design/migration.md).
 *
 * Sometimes the Bar is delayed too. The slots must then stay frozen, since the Install could still succeed.
 */
import type { KvCommand, KvResult, KvStateMachine } from '../../../../src/kv/store/index.js';
import { type ControllerStateMachine, SlotState } from '../../../../src/shardctrl/index.js';
import type { SimScheduler } from '../../../support/clock.js';
import type { SimNetwork } from '../../../support/network.js';
import { without } from '../../../support/raft-frames.js';
import type { SimRandom } from '../../../support/random.js';
import { isStepOf } from '../../../support/rpc-frames.js';
import type { Trace } from '../../common/trace.js';
import { newestLeaderOf, type ReplicaView } from '../../invariants/invariant.js';

export interface HeadlessOptions {
  readonly scheduler: SimScheduler;
  readonly network: Pick<SimNetwork, 'filterRaft' | 'delayRpc'>;
  readonly random: SimRandom;
  readonly trace: Trace;
  /** Leaders whose process is not paused. */
  readonly leaders: () => readonly ReplicaView[];
  readonly failed: (what: string) => void;
}

type Freeze = Extract<KvCommand, { readonly kind: 'freeze' }>;

const LIKELIHOOD = 0.5;
/** Probability that the Bar is delayed as well. */
const SILENCE = 0.3;
/** A 5 s pause budget, the driver's 2 s to thaw, and a few retries. */
const THAWED_MS = 16_000;
const PAUSE_MS = 10_000;
/** Interval for checking that both shards keep their leaders. */
const LOOK_MS = 500;
/** A commit that takes more polls than this is blocked by a full disk, which would block a thaw too. */
const COMMIT_LOOKS = 4;

/** Identifies an uninterrupted leadership by node and term. null: no leader. */
const officeOf = (view: ReplicaView | undefined): string | null =>
  view === undefined ? null : `${view.node} ${view.replica.term}`;

export class Headless {
  readonly #options: HeadlessOptions;
  readonly #installed = new Set<number>();
  #nextMs = 0;
  #active = true;

  constructor(options: HeadlessOptions) {
    this.#options = options;
  }

  applied(command: KvCommand, answer: KvResult, group: number): void {
    const { random, scheduler } = this.#options;
    if (command.kind === 'install' && answer.kind === 'installed') this.#installed.add(command.move);
    if (command.kind !== 'freeze' || answer.kind !== 'frozen') return;
    if (scheduler.nowMs >= this.#nextMs && random.chance(LIKELIHOOD)) this.#behead(command, group);
  }

  #behead(freeze: Freeze, from: number): void {
    const { leaders, network, random, scheduler, trace } = this.#options;
    const controller = newestLeaderOf(leaders(), 0)?.replica.machine as ControllerStateMachine | undefined;
    const to = controller?.batches().find(({ move }) => move === freeze.move)?.to;
    if (to === undefined) return;
    const officesOf = (): readonly (string | null)[] =>
      [from, to].map((shard) => officeOf(newestLeaderOf(leaders(), shard)));
    const before = officesOf();
    // Local calls cannot be delayed.
    if (newestLeaderOf(leaders(), from)?.node === newestLeaderOf(leaders(), to)?.node) return;
    this.#nextMs = scheduler.nowMs + THAWED_MS + PAUSE_MS;
    const late: readonly KvCommand['kind'][] = random.chance(SILENCE) ? ['install', 'bar'] : ['install'];
    trace.add('nemesis', `controller loses its quorum; delaying ${late.join(', ')} of move ${freeze.move}`);
    network.filterRaft((frame) => without(frame, 0, () => true));
    network.delayRpc((frame) => isStepOf(frame, freeze.move, late), THAWED_MS);
    // A thaw is only required if both shards keep a leader that can commit.
    let stayed = !late.includes('bar');
    const logs: (readonly number[])[] = [];
    for (let afterMs = 0; afterMs <= THAWED_MS; afterMs += LOOK_MS) {
      scheduler.after(afterMs, () => {
        stayed &&= officesOf().every((office, i) => office !== null && office === before[i]);
        if (!stayed) return;
        const replicas = [from, to].map((shard) => newestLeaderOf(leaders(), shard)!.replica);
        logs.push(replicas.map(({ lastIndex }) => lastIndex));
        const due = logs.at(-1 - COMMIT_LOOKS);
        stayed = due === undefined || replicas.every(({ commit }, i) => commit >= due[i]!);
      });
    }
    scheduler.after(THAWED_MS, () => {
      if (!this.#active) return;
      this.#letGo();
      if (stayed) this.#mustBeThawed(freeze, from);
    });
  }

  #mustBeThawed({ move, slots }: Freeze, from: number): void {
    const source = newestLeaderOf(this.#options.leaders(), from)?.replica.machine as KvStateMachine | undefined;
    const slot = slots[0]![0];
    if (source?.stateOf(slot) !== SlotState.Frozen || source.moveOf(slot) !== move || this.#installed.has(move)) return;
    this.#options.failed(`slot ${slot} of s${from} is frozen by move ${move} after ${THAWED_MS} ms`);
  }

  #letGo(): void {
    this.#options.trace.add('nemesis', 'controller regains its quorum');
    this.#options.network.filterRaft(null);
  }

  end(): void {
    this.#active = false;
    this.#options.network.filterRaft(null);
  }
}
