/**
 * The `splits` fault: splits and merges shards in turn, and interrupts each split as the first replica applies its
 * `begin_export`. Most checkpoints take milliseconds, so randomly timed faults rarely hit one.
 */
import type { KvCommand, KvResult } from '../../../../src/kv/storage/store/index.ts';
import { type ChildShard, CONTROLLER_GROUP } from '../../../../src/shardctrl/index.ts';
import { leaderOf } from '../../invariants/invariant.ts';
import type { InterruptionOptions } from './triggered-faults.ts';

interface InterruptedSplitOptions extends InterruptionOptions {
  readonly cancelPlan: () => void;
}

const DELAYS_MS = [0, 5, 30, 150] as const;

export class InterruptedSplit {
  readonly #options: InterruptedSplitOptions;
  readonly #seen = new Set<number>();

  constructor(options: InterruptedSplitOptions) {
    this.#options = options;
  }

  applied(command: KvCommand, result: KvResult, source: number): void {
    const { faults, random, scheduler, targetSlots, isActive } = this.#options;
    if (command.kind !== 'begin_export' || command.child === undefined || result.kind !== 'ok' || !faults.has('splits'))
      return;
    if (this.#seen.has(command.move)) return;
    this.#seen.add(command.move);
    const traffic = () => targetSlots(command.slots, random.pick(['rewrite', 'list', 'transactions', 'remove']));
    for (const inject of [
      traffic,
      ...random.shuffle(this.#interruptions(source, command.child)).slice(0, random.int(0, 2)),
    ]) {
      scheduler.after(random.between(0, random.pick(DELAYS_MS)), () => isActive() && inject());
    }
  }

  #interruptions(from: number, { members }: ChildShard): (() => void)[] {
    const { nodes, random, leaders, transferLeader, quickRestart, isolate, cancelPlan } = this.#options;
    const hosts = nodes.filter(({ id }) => members.some(({ node }) => node === id));
    const leader = hosts.find(({ id }) => id === leaderOf(leaders(), from)?.node) ?? hosts[0]!;
    return [
      () => quickRestart(leader),
      () => quickRestart(random.pick(hosts)),
      () => hosts.forEach(quickRestart),
      () => isolate(leader),
      () => isolate(random.pick(hosts)),
      () => {
        const controller = leaderOf(leaders(), CONTROLLER_GROUP);
        if (controller !== undefined) transferLeader(controller);
      },
      cancelPlan,
    ];
  }
}
