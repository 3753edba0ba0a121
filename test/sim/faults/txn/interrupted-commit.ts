/**
 * Faults triggered by the steps of two-phase commit, which takes only milliseconds.
 *
 *   txn_messages      a call between shards is lost, delayed or repeated; a leader does not learn the result of its
 *                     own proposal, as when a snapshot skips the entry; a follower learns of a prepare late; or calls
 *                     are lost so that locks are still held when a split begins
 *   txn_interruption  the coordinator or a participant fails just before or after a step commits
 *
 * With either fault, some runs treat a share of the transactions as wide, so that solo commits meet the faults too.
 */
import { Rpc } from '../../../../src/kv/cluster/rpc/rpc.ts';
import { Method } from '../../../../src/kv/cluster/rpc/typed-rpc.ts';
import { delay, withTimeout } from '../../../../src/kv/cluster/rpc/waiting.ts';
import { Coordinator } from '../../../../src/kv/data/txn/coordinator.ts';
import { type KvCommand, txnName } from '../../../../src/kv/storage/store/index.ts';
import type { Clock } from '../../../../src/raft/index.ts';
import { Replica } from '../../../../src/raft/runtime/replica.ts';
import { CONTROLLER_GROUP, type SlotCommand } from '../../../../src/shardctrl/index.ts';
import { type Spy, spyOn } from '../../common/spy.ts';
import { newestLeaderOf } from '../../invariants/invariant.ts';
import { commandOf } from '../../invariants/migration/slot-model.ts';
import type { InterruptionOptions } from '../migration/triggered-faults.ts';

/** `txn_resolve` is both the home's abort and the recovery task's query. */
const STEPS = [
  'txn_lock',
  'txn_commit',
  'txn_begin',
  'txn_prepare',
  'txn_decide',
  'txn_finish',
  'txn_resolve',
  'txn_forget',
] as const;
type Step = Extract<KvCommand, { kind: (typeof STEPS)[number] }>;
type RemoteStep = Extract<Step, { id: unknown }>;
const isStep = (command: KvCommand | null): command is Step => STEPS.some((kind) => kind === command?.kind);

type Phase = 'proposed' | 'applied';
type Send = () => Promise<unknown>;

const LOST = { kind: 'lost' } as const;
/** The longest exceeds the timeout of a call, the age at which recovery queries a lock, and a cutover's wait for it. */
const DELAYS_MS = [30, 300, 3_000] as const;
/** Gives clients time to lock keys before a split begins. */
const SPLIT_DELAY_MS = 100;

export class InterruptedCommit {
  readonly #options: InterruptionOptions;
  /** Probability that a call or a result is disturbed. It varies by step, so that some runs reach the later ones. */
  readonly #probability: ReadonlyMap<Step['kind'], number>;
  readonly #soloShare: number;
  /** Every call so far. A name stands for one attempt and one shard, and a clock for the calling process. */
  readonly #calls: { readonly name: string; readonly clock: Clock; readonly send: Send }[] = [];
  readonly #seenSplits = new Set<number>();
  /** All calls are lost until then. */
  #cutOffUntilMs = 0;
  /** The same for single attempts. */
  readonly #attemptCutOffUntilMs = new Map<string, number>();
  #armed: `${Phase} ${Step['kind']}` | null = null;

  constructor(options: InterruptionOptions) {
    this.#options = options;
    const choices = options.faults.has('txn_messages') ? [0.02, 0.1, 0.25] : [0];
    this.#probability = new Map(STEPS.map((kind) => [kind, options.random.pick(choices)]));
    const isActive = options.faults.has('txn_messages') || options.faults.has('txn_interruption');
    this.#soloShare = isActive ? options.random.pick([0, 0.2, 0.7]) : 0;
  }

  /** Chooses the step whose next occurrence is interrupted. Choosing first gives rare steps an equal share. */
  begin(): void {
    const { random } = this.#options;
    this.#armed = `${random.pick(['proposed', 'applied'] as const)} ${random.pick([...STEPS, 'txn_commit'] as const)}`;
  }

  applied(command: KvCommand, group: number): void {
    if (isStep(command)) this.#reached('applied', command, group);
  }

  /** Installs the spies through which this sees proposals and calls. */
  spies(): Spy[] {
    const self = this;
    const { nodes, trace } = this.#options;
    const proposals = spyOn(
      Replica.prototype,
      'propose',
      (propose) =>
        function (this: Replica, data, waiter) {
          const command = this.group === CONTROLLER_GROUP ? null : commandOf(data);
          if (!isStep(command)) return propose.call(this, data, waiter);
          self.#reached('proposed', command, this.group);
          if (['txn_lock', 'txn_prepare'].includes(command.kind) && self.#disturbs(command)) self.#delayFollower(this);
          if (!self.#disturbs(command)) return propose.call(this, data, waiter);
          trace.add('nemesis', `s${this.group} loses the result of ${command.kind}`);
          const unknown = (): void => waiter.unknown();
          propose.call(this, data, { applied: unknown, rejected: unknown, unknown });
        },
    );
    const calls = spyOn(
      Rpc.prototype,
      'request',
      (request) =>
        function (this: Rpc, ...args) {
          const send = () => request.apply(this, args);
          const { id: method } = args[1];
          const clock = nodes.find(({ id }) => id === this.self)?.clock;
          if (
            clock &&
            method === Method.SlotCommand &&
            self.#locksDuring((args[2] as { command: SlotCommand }).command)
          )
            return delay(clock, SPLIT_DELAY_MS).then(send) as Promise<never>;
          if (!clock || method !== Method.Txn) return send() as Promise<never>;
          const { shard, command } = args[2] as { shard: number; command: Uint8Array };
          const call = self.#call(clock, shard, commandOf(command) as RemoteStep, send);
          return withTimeout(clock, call, args[3], LOST) as Promise<never>;
        },
    );
    const arrivals = spyOn(
      Coordinator.prototype,
      'execute',
      (execute) =>
        function (this: Coordinator, home, txn, waiter) {
          const isSolo = self.#options.random.chance(self.#soloShare);
          execute.call(this, home, isSolo ? { ...txn, limitsStoredBytes: true } : txn, waiter);
        },
    );
    return [proposals, calls, arrivals];
  }

  #disturbs({ kind }: Step): boolean {
    return this.#options.random.chance(this.#probability.get(kind)!);
  }

  /** A session read at that follower then finds neither the lock nor the write, and must notice that it is behind. */
  #delayFollower({ leaderNode, members }: Replica): void {
    const { network, random } = this.#options;
    const followers = members.filter(({ node }) => node !== leaderNode);
    if (leaderNode !== null && followers.length > 0)
      network.sever(leaderNode, random.pick(followers).node, random.between(50, 300));
  }

  /** Sometimes starts transactions in the slots of a new split and stalls them. Returns true if it did. */
  #locksDuring(command: SlotCommand): boolean {
    if (command.kind !== 'begin_export' || command.child === undefined) return false;
    const { move, slots } = command;
    const { faults, random, scheduler, targetSlots } = this.#options;
    if (!faults.has('txn_messages') || this.#seenSplits.has(move)) return false;
    this.#seenSplits.add(move);
    if (random.chance(0.3)) return false;
    this.#cutOff();
    scheduler.after(0, () => targetSlots(slots, 'transactions'));
    return true;
  }

  #cutOff(): void {
    this.#cutOffUntilMs = this.#cutOffEndMs();
  }

  #cutOffEndMs(): number {
    return this.#options.scheduler.nowMs + this.#options.random.between(2_000, 4_000);
  }

  async #call(clock: Clock, shard: number, step: RemoteStep, send: Send): Promise<unknown> {
    const { random, scheduler, trace } = this.#options;
    const attempt = txnName(step.id);
    const name = `${attempt} to s${shard}`;
    this.#calls.push({ name, clock, send });
    // A single lost finish is made up for by a retry, or by the participant's query.
    if (step.kind === 'txn_finish' && !this.#attemptCutOffUntilMs.has(attempt))
      this.#attemptCutOffUntilMs.set(attempt, this.#disturbs(step) && random.chance(0.2) ? this.#cutOffEndMs() : 0);
    const isCutOff = scheduler.nowMs < Math.max(this.#cutOffUntilMs, this.#attemptCutOffUntilMs.get(attempt) ?? 0);
    if (!isCutOff && !this.#disturbs(step)) return send();
    const wait = () => delay(clock, random.between(0, random.pick(DELAYS_MS)));
    const lose = () => wait().then(() => LOST);
    const faults = {
      'losing the request': lose,
      'losing the response': () => send().then(lose),
      'delaying the request': () => wait().then(send),
      'delaying the response': () => send().finally(wait),
      // A prepare that is repeated after its finish takes the locks again, and the repeated finish then meets them.
      'repeating the requests up to that': () => {
        const calls = this.#calls.filter((call) => call.name === name && call.clock === clock);
        void calls.reduce<Promise<unknown>>((previous, call) => previous.then(call.send), wait());
        return send();
      },
    };
    const fault = isCutOff ? 'losing the request' : random.pick(Object.keys(faults) as (keyof typeof faults)[]);
    trace.add('nemesis', `${fault} of ${step.kind} ${name}`);
    return faults[fault]();
  }

  #reached(phase: Phase, step: Step, group: number): void {
    const { random, scheduler, isActive } = this.#options;
    if (this.#armed !== `${phase} ${step.kind}`) return;
    const trigger = this.#armed;
    this.#armed = null;
    const home = 'id' in step ? step.id.home : group;
    scheduler.after(random.between(0, random.pick([0, 1, 5])), () => {
      if (isActive()) this.#interrupt(`s${group} has ${trigger}`, random.pick([group, home]));
    });
  }

  #interrupt(trigger: string, group: number): void {
    const { nodes, random, trace, leaders, transferLeader, quickRestart, isolate } = this.#options;
    const leader = newestLeaderOf(leaders(), group);
    if (leader === undefined) return;
    const node = nodes.find(({ id }) => id === leader.node)!;
    trace.add('nemesis', `${trigger}: interrupting s${group}`);
    random.pick([() => quickRestart(node), () => isolate(node), () => transferLeader(leader), () => this.#cutOff()])();
  }
}
