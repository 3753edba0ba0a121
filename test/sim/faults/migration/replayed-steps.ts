/**
 * The `replayed_step` fault: proposes old migration commands again right after a newer one. The guards must reject
 * them. Retries and network delay make such duplicates possible, but `late_rpc` rarely hits the dangerous moments: a
 * later round of the same move, or a later move of the same slots.
 *
 * Also proposes the expiry of keys in frozen slots, as a scan that started before the freeze would.
 */

import {
  encodeCommand,
  isWrite,
  type KvCommand,
  type KvResult,
  type KvStateMachine,
} from '../../../../src/kv/storage/store/index.ts';
import type { SeededRandom } from '../../../../src/seeded-random.ts';
import { containsSlot, type FreezeReceipt, slotOfKey } from '../../../../src/shardctrl/index.ts';
import type { SimScheduler } from '../../../support/clock.ts';
import type { SimNode } from '../../cluster/sim-node.ts';
import type { Trace } from '../../common/trace.ts';
import { leaderOf, newestLeaderOf, type ReplicaView } from '../../invariants/invariant.ts';
import type { Fault } from '../catalog.ts';

export interface ReplayedStepsOptions {
  readonly scheduler: SimScheduler;
  readonly nodes: readonly Pick<SimNode, 'id' | 'clock'>[];
  readonly random: SeededRandom;
  readonly faults: ReadonlySet<Fault>;
  readonly leaders: () => readonly ReplicaView[];
  readonly trace: Trace;
}

type Step = Extract<KvCommand, { readonly move: number }>;
type Install = Extract<KvCommand, { readonly kind: 'install' }>;
type Freeze = Extract<KvCommand, { readonly kind: 'freeze' }>;

interface ExpiringKey {
  readonly key: Uint8Array;
  readonly revision: number;
  readonly dueMs: number;
}

/** Steps retained per shard: a few moves of about six steps each. */
const MAX_KEPT_STEPS = 24;
const DELAYS_MS = [0, 2, 10, 100] as const;
/** Roughly how long an expired key stays before it is deleted. */
const JUST_DUE_MS = 200;
const IGNORE = { applied: () => {}, rejected: () => {}, unknown: () => {} };

const roundOf = (step: Step): number => ('round' in step ? step.round : 0);

const isSame = (a: Step, b: Step): boolean => a.kind === b.kind && a.move === b.move && roundOf(a) === roundOf(b);

const isStep = (command: KvCommand): command is Step => !isWrite(command) && 'move' in command;

export class ReplayedSteps {
  readonly #options: ReplayedStepsOptions;
  readonly #probability: number;
  readonly #kept = new Map<number, Step[]>();
  /** The latest possible Install of each move, whether or not it was sent. Its digest makes it safe at any time. */
  readonly #installs = new Map<number, Install>();
  #expiringKeys: ExpiringKey[] = [];
  /** Whether to duplicate the Freeze of later rounds, as happens when a leader change loses the response. */
  readonly #duplicatesFreezes: boolean;
  /** The latest duplicated round of each move. */
  readonly #duplicated = new Map<number, number>();

  constructor(options: ReplayedStepsOptions) {
    this.#options = options;
    this.#probability = options.faults.has('replayed_step') ? options.random.between(0.2, 0.8) : 0;
    this.#duplicatesFreezes = options.faults.has('restarted_leader');
  }

  applied(command: KvCommand, result: KvResult, group: number): void {
    if (this.#duplicatesFreezes && command.kind === 'freeze' && result.kind === 'frozen')
      this.#duplicateFreeze(group, command);
    if (this.#probability === 0) return;
    if (command.kind === 'put' && command.ttlMs > 0 && result.kind === 'stored')
      this.#expiringKeys.push({ ...command, ...result, dueMs: this.#options.scheduler.nowMs + command.ttlMs });
    if (!isStep(command)) return;
    const kept = this.#kept.get(group) ?? [];
    this.#kept.set(group, kept);
    // A replayed step must not trigger further replays.
    if (result.kind === 'stale' || result.kind === 'busy' || kept.some((other) => isSame(other, command))) return;
    if (command.kind === 'freeze' && result.kind === 'frozen') {
      this.#recordInstall(group, command, result.receipt);
      this.#expire(group, command);
    }
    if (this.#options.random.chance(this.#probability)) this.#replayAfter(group, command, kept);
    kept.push(command);
    if (kept.length > MAX_KEPT_STEPS) kept.shift();
  }

  /** Duplicates a Freeze. It must return this round's receipt, not that of a thawed round. */
  #duplicateFreeze(group: number, freeze: Freeze): void {
    if (freeze.round <= (this.#duplicated.get(freeze.move) ?? 1)) return;
    this.#duplicated.set(freeze.move, freeze.round);
    this.#options.scheduler.after(0, () =>
      this.#propose(group, freeze, `freeze of move ${freeze.move}, round ${freeze.round}`),
    );
  }

  #expire(group: number, { slots }: Freeze): void {
    const { scheduler } = this.#options;
    this.#expiringKeys = this.#expiringKeys.filter(({ dueMs }) => dueMs + JUST_DUE_MS > scheduler.nowMs);
    for (const { key, revision, dueMs } of this.#expiringKeys) {
      if (!containsSlot(slots, slotOfKey(Buffer.from(key)))) continue;
      const expire: KvCommand = { kind: 'expire', keys: [{ key: Buffer.from(key), revision }], idempotency: [] };
      scheduler.after(Math.max(0, dueMs - scheduler.nowMs) + JUST_DUE_MS / 2, () =>
        this.#propose(group, expire, 'expire'),
      );
    }
  }

  #recordInstall(group: number, { move, round, slots }: Freeze, receipt: FreezeReceipt): void {
    const { digest, revision, clockMs } = receipt;
    const install = { kind: 'install', move, round, slots, digest, revision, clockMs } as const;
    const source = newestLeaderOf(this.#options.leaders(), group)?.replica.machine as KvStateMachine | undefined;
    if (source === undefined) return;
    // A replayed Install of a later round can take effect, so it must be what the source would send.
    const handoff = { freeze: [group, receipt.index] as const, inherited: [...source.handoffs] };
    this.#installs.set(move, { ...install, handoff });
  }

  #replayAfter(group: number, command: Step, kept: readonly Step[]): void {
    const { random, scheduler } = this.#options;
    const earlier = kept.filter((other) => other.move === command.move);
    const alike = earlier.filter((other) => other.kind === command.kind);
    const among = [alike, earlier].find((steps) => steps.length > 0 && random.chance(0.6)) ?? kept;
    const late: Step[] = among.length > 0 ? [random.pick(among)] : [];
    // A fenced round must reject its Install, whatever else is replayed.
    const install = this.#installs.get(command.move);
    if (command.kind === 'fence' && install !== undefined) late.push(install);
    scheduler.after(random.between(0, random.pick(DELAYS_MS)), () => {
      for (const step of late) this.#propose(group, step, `${step.kind} of move ${step.move}, round ${roundOf(step)}`);
    });
  }

  #propose(group: number, command: KvCommand, what: string): void {
    const { leaders, nodes, trace } = this.#options;
    const leader = leaderOf(leaders(), group);
    if (leader === undefined) return;
    const { clockMs } = leader.replica.machine as KvStateMachine;
    trace.add('nemesis', `replaying to s${group}: ${what}`);
    nodes
      .find(({ id }) => id === leader.node)
      ?.clock?.run(() => {
        leader.replica.propose(encodeCommand(command, clockMs), IGNORE);
      });
  }
}
