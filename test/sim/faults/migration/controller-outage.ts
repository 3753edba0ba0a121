/**
 * The controller loses its majority amid a move, and shards go on: all that its replicas say to each other is lost, and nothing
 * else. Slots are frozen just then, and what is to install them comes too late. Nobody drives the move any more; but clients wait
 * for these slots, so whoever has frozen them must thaw them by itself (resharding.md: what a pause may be does not depend on the
 * controller).
 *
 * In some cases the destination does not hear of that either: then they must stay frozen, since what installs them may come at last.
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
  /** Of processes that run. */
  readonly leaders: () => readonly ReplicaView[];
  readonly failed: (what: string) => void;
}

type Freeze = Extract<KvCommand, { readonly kind: 'freeze' }>;

const LIKELIHOOD = 0.5;
/** That Bar comes as late as Install does. */
const SILENCE = 0.3;
/** A pause of five seconds, the two that a driver has to thaw, and some attempts at it. */
const THAWED_MS = 16_000;
const PAUSE_MS = 10_000;
/** Both shards must have had their leaders all along. */
const LOOK_MS = 500;
/** A commit that takes longer waits for a full disk, and so would a thaw: in a group of two, one is enough. */
const COMMIT_LOOKS = 4;

/** It has led without a break, if the same says the same of itself later. null: nobody leads. */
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

  /** A shard has applied a command, which nobody had applied before. */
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
    // What stays on one node cannot be held up.
    if (newestLeaderOf(leaders(), from)?.node === newestLeaderOf(leaders(), to)?.node) return;
    this.#nextMs = scheduler.nowMs + THAWED_MS + PAUSE_MS;
    const late: readonly KvCommand['kind'][] = random.chance(SILENCE) ? ['install', 'bar'] : ['install'];
    trace.add(
      'nemesis',
      `the controller has no majority any more; of move ${freeze.move} come late: ${late.join(', ')}`,
    );
    network.filterRaft((frame) => without(frame, 0, () => true));
    network.delayRpc((frame) => isStepOf(frame, freeze.move, late), THAWED_MS);
    // Without a leader of either that can write nobody could.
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
    this.#options.failed(`slot ${slot} of s${from} is frozen by move ${move} for ${THAWED_MS} ms, and nobody thaws it`);
  }

  #letGo(): void {
    this.#options.trace.add('nemesis', 'the controller has its majority again');
    this.#options.network.filterRaft(null);
  }

  end(): void {
    this.#active = false;
    this.#options.network.filterRaft(null);
  }
}
