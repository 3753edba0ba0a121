/**
 * Logs the state changes of plans and drains. It runs on every member of the controller, so that no change goes unlogged
 * when the leader fails.
 */
import {
  CONTROLLER_GROUP,
  type ControllerStateMachine,
  countSlots,
  EPOCHS_KEPT,
  hasReplicaOn,
  isFinished,
  type PlanMove,
  type PlanState,
  type ShardMap,
  shardName,
} from '../../../shardctrl/index.ts';
import type { Components } from '../../cluster/components.ts';
import { controllerMachineOf } from '../../cluster/map/controller-service.ts';
import { drainEvents } from './drain-events.ts';

export type ControllerObserverOptions = Components<'self' | 'clock' | 'clusterClock' | 'host' | 'event'>;

export class ControllerObserver {
  readonly #options: ControllerObserverOptions;
  readonly #onChange: (plan: PlanState) => void;
  readonly #startedMs: number;
  #machine: ControllerStateMachine | null = null;
  #latest: PlanState | null = null;
  #map: ShardMap | null = null;

  /** @param onChange called with every change of a plan that is logged */
  constructor(options: ControllerObserverOptions, onChange: (plan: PlanState) => void) {
    this.#options = options;
    this.#onChange = onChange;
    this.#startedMs = options.clock.monotonicMs();
  }

  /** Call when the local controller replica is created, removed or restored from a snapshot. */
  controllerChanged(): void {
    const replica = this.#options.host.get(CONTROLLER_GROUP);
    const machine = replica === undefined ? null : controllerMachineOf(replica);
    if (machine === this.#machine) return;
    this.#machine = machine;
    this.#latest = machine?.latestPlan() ?? null;
    this.#map = machine?.map() ?? null;
    machine?.onChange(() => {
      this.#compareMaps(machine);
      this.#comparePlans(machine);
    });
  }

  /** Visits every epoch, because one apply round can both start a drain and end it. */
  #compareMaps(machine: ControllerStateMachine): void {
    const { self, event } = this.#options;
    let before = this.#map;
    const latest = machine.map();
    this.#map = latest;
    if (before === null || latest === null || this.#isReplayed(machine.clockMs)) return;
    for (let epoch = Math.max(before.epoch, latest.epoch - EPOCHS_KEPT) + 1; epoch <= latest.epoch; epoch++) {
      const after = epoch === latest.epoch ? latest : machine.mapAt(epoch);
      if (after === null) continue;
      // A new member also applies the changes from before it joined, which are not news.
      if (hasReplicaOn(before.controller, self))
        for (const { message, fields } of drainEvents(before, after)) event('info', message, fields);
      before = after;
    }
  }

  #comparePlans(machine: ControllerStateMachine): void {
    const before = this.#latest;
    const plan = machine.latestPlan();
    this.#latest = plan;
    if (plan === null || this.#isReplayed(machine.clockMs)) return;
    // One apply round can both finish a plan and start the next.
    if (before !== null) this.#logChange(stateOf(before), machine.plan(before.id) ?? before);
    if (plan.id === before?.id) return;
    if (!this.#isReplayed(plan.createdMs)) this.#log(plan, 'started', scopeOf(plan));
    this.#logChange('running', plan);
  }

  /** True for a change from before this process started, which it applies again from its log. */
  #isReplayed(timestampMs: number): boolean {
    const { clock, clusterClock } = this.#options;
    return clusterClock.nowMs() - timestampMs > clock.monotonicMs() - this.#startedMs;
  }

  #logChange(before: string, plan: PlanState): void {
    const state = stateOf(plan);
    if (state === before || (plan.endedMs !== null && this.#isReplayed(plan.endedMs))) return;
    this.#log(plan, state === 'running' ? 'resumed' : state, progressText(plan));
  }

  #log(plan: PlanState, change: string, detail: string): void {
    const { id, reason, ending, cause } = plan;
    const fields = { event: `plan_${change}`, plan: id, reason: reason ?? ending?.reason, cause };
    this.#options.event(change === 'failed' ? 'error' : 'info', `plan ${id} ${change}: ${detail}`, fields);
    this.#onChange(plan);
  }
}

const stateOf = (plan: PlanState): string => (plan.ending !== null && !isFinished(plan) ? 'stopping' : plan.status);

/** Sums the progress of a plan's moves. */
export function progressOf({ moves }: Pick<PlanState, 'moves'>) {
  const sum = (of: (move: PlanMove) => number): number => moves.reduce((total, move) => total + of(move), 0);
  return {
    slots: sum(({ slots }) => countSlots(slots)),
    movedSlots: sum(({ moved }) => countSlots(moved)),
    movedKeys: sum(({ keys }) => keys),
    movedBytes: sum(({ bytes }) => bytes),
  };
}

function progressText(plan: PlanState): string {
  const { slots, movedSlots, movedKeys } = progressOf(plan);
  const moved = `${movedSlots} of ${slots} slots and ${movedKeys} keys moved`;
  if (plan.resizes === undefined) return moved;
  const done = plan.resizes.filter(({ phase }) => phase === 'done').length;
  const ongoing = plan.resizes.filter(({ phase }) => phase === 'changing' || phase === 'outlasting').length;
  const changed = `replicas of ${done} of ${plan.resizes.length} shards changed${ongoing > 0 ? `, ${ongoing} in progress` : ''}`;
  return slots === 0 ? changed : `${moved}; ${changed}`;
}

function scopeOf(plan: PlanState): string {
  const shardsByVerb = {
    creates: plan.newShards.map(({ id }) => id),
    splits: [...new Set(plan.moves.filter(({ split }) => split).map(({ from }) => from))],
    retires: plan.retiring,
    'changes the replicas of': plan.resizes?.map(({ shard }) => shard) ?? [],
  };
  const changes = Object.entries(shardsByVerb)
    .filter(([, shards]) => shards.length > 0)
    .map(([verb, shards]) => `${verb} ${shards.map(shardName).join(', ')}`);
  const { slots } = progressOf(plan);
  if (slots === 0 && changes.length > 0) return changes.join('; ');
  return [`moves ${slots} ${slots === 1 ? 'slot' : 'slots'}`, ...changes].join('; ');
}
