/** A controller, fake shards and drivers in simulated time, with a network that loses, repeats and delays as told. */
import type { GroupId } from '../../src/raft/index.js';
import {
  type ChangeCursor,
  type ControllerCommand,
  type ControllerPort,
  type ControllerProposalOutcome,
  type ControllerView,
  type CopyRequest,
  type CopyResponse,
  type CutoverRequest,
  type CutoverResponse,
  countSlots,
  type DriverSettings,
  eachSlot,
  isFinished,
  PlanDriver,
  type PlanState,
  SETTINGS_DEFAULT,
  type ShardPort,
  ShardUnavailable,
  type SlotCommand,
  type SlotRanges,
  type SlotResponse,
  SlotState,
  type SlotStats,
} from '../../src/shardctrl/index.js';
import { SimClock, SimScheduler } from '../support/clock.js';
import { SimRandom } from '../support/random.js';
import { type FakePage, FakeShards } from './fake-shards.js';
import { expectWhole, MemoryController } from './memory-controller.js';

export interface Call {
  /** Counts all calls of all drivers, from 1. */
  readonly number: number;
  /** `cut_over`, `copy`, `propose publish`, … An `install` is not the driver's but the source's, amid a `cut_over`. */
  readonly what: string;
  /** Who is asked; 0: the controller. */
  readonly shard: GroupId;
  readonly driver: DriverHandle;
}

/** What becomes of a call. */
export interface Fate {
  readonly request?: 'arrives' | 'lost';
  readonly answer?: 'arrives' | 'lost';
  /** It is carried out (once more) so much later. */
  readonly againMs?: number;
}

export interface DriverHandle {
  readonly driver: PlanDriver;
  /** What it still believes after it was cut off; null: it leads. */
  cutOff: ControllerView | null;
}

/** Of a copy that was asked for. */
export interface CopyRecord {
  readonly since: ChangeCursor | null;
  readonly began_ms: number;
  readonly takesMs: number;
  readonly keys: number;
}

const ARRIVES: Fate = {};

/** What the source's leader sends behind the last changes, if they do not take longer than this. */
interface Install {
  readonly command: SlotCommand;
  readonly withinMs: number;
}
type Answered = { readonly kind: 'answered'; readonly answer: SlotResponse };

export class DriverWorld {
  readonly scheduler = new SimScheduler();
  readonly clock = new SimClock(this.scheduler);
  readonly shards = new FakeShards();
  readonly random: SimRandom;
  readonly controller: MemoryController;
  readonly events: string[] = [];
  readonly calls: string[] = [];
  readonly reclaimed: GroupId[] = [];
  /** Of each question. */
  readonly reclaimRuns: string[] = [];
  readonly copies: CopyRecord[] = [];
  readonly down = new Set<GroupId>();
  /** Decides over every call; tests replace it. */
  fate: (call: Call) => Fate = () => ARRIVES;
  /** How long a source takes to remove what has left it. */
  purgeMs = (): number => this.random.between(5, 60);
  /** How long copying one key takes. */
  copyMs = 0.01;
  /** Who leads the sources now: marks of others mean nothing. */
  exporter = 'n1/1';
  /** Copies that deliver something broken. */
  brokenCopies = 0;
  removed = true;
  /** Nodes that do not say whether they host a shard. */
  readonly silent = new Set<string>();
  leader: DriverHandle | null = null;
  readonly #settings: Partial<DriverSettings>;
  readonly #cutOvers = new Map<string, Promise<CutoverResponse>>();
  #number = 0;

  private constructor(controller: MemoryController, seed: number, settings: Partial<DriverSettings>) {
    this.controller = controller;
    this.random = new SimRandom(seed);
    this.#settings = settings;
    this.shards.nowMs = () => this.clock.monotonicMs();
    for (const shard of controller.map.shards) this.shards.create(shard.id, shard.slots);
    controller.machine.onChange(() => this.#follow());
  }

  static async make(shards: number, seed = 1, settings: Partial<DriverSettings> = {}): Promise<DriverWorld> {
    return new DriverWorld(await MemoryController.cluster(3, shards), seed, settings);
  }

  /** Nodes make and remove shards as the map says. */
  #follow(): void {
    for (const { id } of this.controller.map.shards) {
      if (!this.shards.all.has(id)) this.scheduler.after(20, () => this.shards.all.has(id) || this.shards.create(id));
    }
    for (const id of this.controller.machine.retired()) {
      this.scheduler.after(30, () => this.removed && this.shards.all.delete(id));
    }
  }

  fill(slots: SlotRanges, keysPerSlot: number): void {
    for (const slot of eachSlot(slots)) {
      for (let i = 0; i < keysPerSlot; i++) this.shards.write(slot, `k${i}`, i);
    }
  }

  /** Clients that write to these slots for ever, where somebody serves them. */
  writers(slots: readonly number[], everyMs: number): void {
    let value = 1_000;
    const write = (): void => {
      const slot = this.random.pick(slots);
      this.shards.write(slot, `k${this.random.int(0, 5)}`, this.random.chance(0.3) ? null : value++);
      this.scheduler.after(everyMs, write);
    };
    write();
  }

  // ------------------------------------------------------------------------------------------------------------ drivers

  elect(): DriverHandle {
    const handle = { cutOff: null } as DriverHandle & { driver: PlanDriver };
    handle.driver = new PlanDriver({
      clock: this.clock,
      shards: this.#shardPort(handle),
      controller: this.#controllerPort(handle),
      event: (level, text, fields) => this.events.push(`${level} ${text} ${JSON.stringify(fields)}`),
      settings: this.#settings,
    });
    this.leader = handle;
    handle.driver.start();
    return handle;
  }

  /** The process is gone. */
  crash(): void {
    this.leader?.driver.stop();
    this.cutOff();
  }

  /** It no longer leads and does not know it: it acts on what it last saw. */
  cutOff(): void {
    if (this.leader === null) return;
    const { machine } = this.controller;
    const [map, plan, batches, tombstones] = [
      machine.map(),
      machine.runningPlan(),
      machine.batches(),
      machine.tombstones(),
    ];
    const kept = new Map(tombstones);
    this.leader.cutOff = {
      map: () => map,
      runningPlan: () => plan,
      batches: () => batches,
      tombstones: () => kept,
      changes: () => [],
      settings: () => SETTINGS_DEFAULT,
    };
    this.leader = null;
  }

  #latency(): number {
    return this.random.between(0.5, 3);
  }

  #fateOf(what: string, shard: GroupId, driver: DriverHandle): Fate {
    this.calls.push(what);
    return this.fate({ number: ++this.#number, what, shard, driver });
  }

  #controllerPort(handle: DriverHandle): ControllerPort {
    return {
      state: () => handle.cutOff ?? this.controller.machine,
      onChange: (listener) => this.controller.machine.onChange(() => handle.cutOff === null && listener()),
      propose: (command) =>
        new Promise<ControllerProposalOutcome>((resolve) => {
          const fate = this.#fateOf(`propose ${command.kind}`, 0, handle);
          const timer = this.scheduler.after(500, () => resolve({ kind: 'unknown' }));
          const answer = (proposed: ControllerProposalOutcome): void => {
            timer.cancel();
            resolve(proposed);
          };
          if (fate.againMs !== undefined) this.scheduler.after(fate.againMs, () => this.apply(command));
          if (fate.request === 'lost') return;
          this.scheduler.after(this.#latency(), () => {
            if (handle.cutOff !== null) return answer({ kind: 'refused' });
            const result = this.apply(command);
            if (fate.answer !== 'lost') answer({ kind: 'applied', result, index: this.controller.index });
          });
        }),
    };
  }

  apply(command: ControllerCommand) {
    const result = this.controller.apply(command, this.clock.monotonicMs());
    expectWhole(this.controller.map);
    return result;
  }

  #call<T>(handle: DriverHandle, what: string, shard: GroupId, timeoutMs: number, work: () => T): Promise<T> {
    return this.#longCall(handle, what, shard, timeoutMs, 0, () => work);
  }

  /** `begin` when the request arrives; what it returns so much later. */
  #longCall<T>(
    handle: DriverHandle,
    what: string,
    shard: GroupId,
    timeoutMs: number,
    takesMs: number,
    begin: () => () => T,
  ): Promise<T> {
    return new Promise<T>((resolve, reject) => {
      const fate = this.#fateOf(what, shard, handle);
      const lost = (): void => reject(new ShardUnavailable(`s${shard} did not answer ${what}`));
      const timer = this.scheduler.after(timeoutMs, lost);
      const away = (): boolean => this.down.has(shard) || (shard !== 0 && !this.shards.all.has(shard));
      const carryOut = (done: (value: T) => void): void => {
        if (away()) return;
        const end = begin();
        if (takesMs === 0) return done(end());
        this.scheduler.after(takesMs, () => {
          if (!away()) done(end());
        });
      };
      if (fate.againMs !== undefined) this.scheduler.after(fate.againMs, () => carryOut(() => undefined));
      if (fate.request === 'lost') return;
      this.scheduler.after(this.#latency(), () =>
        carryOut((value) => {
          if (fate.answer === 'lost') return;
          this.scheduler.after(this.#latency(), () => {
            timer.cancel();
            resolve(value);
          });
        }),
      );
    });
  }

  #shardPort(handle: DriverHandle): ShardPort {
    const { shards } = this;
    return {
      slotCommand: (shard, command, timeoutMs) =>
        this.#call(handle, command.kind, shard, timeoutMs, () => this.#command(shard, command)),
      copy: async (order, timeoutMs) => (await this.#copy(handle, order, null, timeoutMs)) as CopyResponse,
      cutOver: (order, timeoutMs) =>
        this.#call(handle, 'cut_over', order.from, timeoutMs, () => this.#cutOver(handle, order)).then((end) => end),
      slotStats: (shard, slots, timeoutMs) =>
        this.#call(handle, 'stats', shard, timeoutMs, () => this.#stats(shard, slots)),
      purged: (shard, slots, timeoutMs) =>
        this.#call(handle, 'purged', shard, timeoutMs, () => shards.isPurged(shard, slots)),
      ready: (shard, timeoutMs) => this.#call(handle, 'ready', shard, timeoutMs, () => undefined),
      probeCommit: (shard, timeoutMs) => this.#call(handle, 'takes_in', shard, timeoutMs, () => undefined),
      probeWritable: (shard, timeoutMs) => this.#call(handle, 'takes_in', shard, timeoutMs, () => undefined),
      reclaim: (shard, run, timeoutMs) => {
        this.reclaimRuns.push(run);
        return this.#call(handle, 'reclaim', shard, timeoutMs, () => {
          this.reclaimed.push(shard);
        });
      },
      // The driver of plans asks for neither.
      membership: () => Promise.reject(new ShardUnavailable('no members here')),
      memberStep: () => Promise.reject(new ShardUnavailable('no members here')),
      isReplicaHealthy: () => Promise.resolve(null),
      leftoverReplicas: async (shard, members) => {
        const nodes = shards.all.has(shard) ? members.map(({ node }) => node) : [];
        return {
          hosting: nodes.filter((node) => !this.silent.has(node)),
          silent: nodes.filter((node) => this.silent.has(node)),
        };
      },
    };
  }

  #command(shard: GroupId, command: SlotCommand): SlotResponse {
    const answer = this.shards.command(shard, command);
    if (command.kind === 'delete' && answer.kind === 'ok') {
      const purge = (): void => {
        if (this.down.has(shard)) this.scheduler.after(50, purge);
        else this.shards.purge(shard, command.move, command.slots);
      };
      this.scheduler.after(this.purgeMs(), purge);
    }
    return answer;
  }

  #stats(shard: GroupId, slots: SlotRanges): SlotStats[] {
    const stats: SlotStats[] = [];
    for (const slot of eachSlot(slots)) {
      const { keys, bytes } = this.shards.shard(shard).sums([[slot, slot]]);
      if (keys > 0) stats.push({ slot, keys, bytes });
    }
    return stats;
  }

  /** As the source's leader does it, and keeps its answer. */
  #cutOver(handle: DriverHandle, order: CutoverRequest): Promise<CutoverResponse> {
    const name = `${order.from} ${order.move} ${order.round}`;
    const answer = this.#cutOvers.get(name) ?? this.#cutOverOnce(handle, order);
    this.#cutOvers.set(name, answer);
    return answer;
  }

  async #cutOverOnce(handle: DriverHandle, order: CutoverRequest): Promise<CutoverResponse> {
    const { from, to, move, round, slots, since, max_pause_ms: maxPauseMs } = order;
    const beganMs = this.clock.monotonicMs();
    const passedMs = (): number => this.clock.monotonicMs() - beganMs;
    const answer = this.#command(from, { kind: 'freeze', move, round, slots });
    await new Promise<void>((resume) => this.scheduler.after(this.#latency(), resume));
    if (answer.kind !== 'frozen') return { kind: 'refused', shard: from, answer };
    const frozen = answer.receipt;
    const { digest, revision, clock_ms: clockMs } = frozen;
    const command: SlotCommand = { kind: 'install', move, round, slots, digest, revision, clock_ms: clockMs };
    const withinMs = maxPauseMs - passedMs();
    const late: CutoverResponse = { kind: 'late', frozen, mark: since };
    try {
      const copy = { from, to, move, slots, since, maxRate: null, notesMax: null };
      const copied = await this.#copy(handle, copy, { command, withinMs }, withinMs + 2 * passedMs());
      if (copied.kind === 'copied') return { ...late, mark: copied.mark };
      const word = copied.answer;
      if (word.kind === 'mismatch') return { kind: 'mismatch', frozen, sums: word.sums };
      if (word.kind !== 'installed') return { kind: 'refused', shard: to, answer: word };
      return { kind: 'installed', frozen, installed: word, pause_ms: passedMs() };
    } catch (error) {
      if (error instanceof ShardUnavailable) return late;
      throw error;
    }
  }

  #copy(
    handle: DriverHandle,
    { from, to, move, slots, since, maxRate }: CopyRequest,
    install: Install | null,
    timeoutMs: number,
  ): Promise<CopyResponse | Answered> {
    const note = since === null || since.by === this.exporter ? (since?.note ?? null) : 0;
    const source = this.shards.all.get(from);
    const keys =
      source === undefined ? 0 : note === null ? source.sums(slots).keys : this.shards.notedAfter(from, slots, note);
    // What changes while it is under way is left.
    const begin = (): (() => CopyResponse | Answered) => {
      if (this.down.has(from) || !this.shards.all.has(from)) throw new ShardUnavailable(`s${from} does not answer`);
      const upTo = note === null ? 0 : this.shards.shard(from).newestNote;
      const page = this.shards.page(from, move, slots, note);
      if (page !== null && this.brokenCopies > 0) {
        this.brokenCopies--;
        for (const entries of page.values()) entries.clear();
      }
      return () => deliver(upTo, page);
    };
    const deliver = (upTo: number, page: FakePage | null): CopyResponse | Answered => {
      // Nothing is left to go with it, and it goes all the same.
      if (page === null && install !== null) return { kind: 'answered', answer: this.#command(to, install.command) };
      if (page === null) return { kind: 'refused', answer: { kind: 'stale' } };
      // Nothing new: no page goes, and nobody notices whether the destination is there.
      const goes = note === null || [...page.values()].some((entries) => entries.size > 0);
      if ((goes || install !== null) && (this.down.has(to) || !this.shards.all.has(to)))
        throw new ShardUnavailable(`s${to} does not answer`);
      const refusal = goes ? this.shards.mergePage(to, move, page) : null;
      if (refusal !== null) return { kind: 'refused', answer: refusal };
      if (install !== null && takesMs <= install.withinMs) {
        return { kind: 'answered', answer: this.#command(to, install.command) };
      }
      const left = this.shards.notedAfter(from, slots, upTo);
      return { kind: 'copied', records: keys, bytes: keys * 10, mark: { by: this.exporter, note: upTo }, left };
    };
    const pacedMs = maxRate === null ? 0 : (keys * 10 * 1000) / maxRate;
    const takesMs = Math.max(keys * this.copyMs, pacedMs);
    this.copies.push({ since, began_ms: this.clock.monotonicMs(), takesMs, keys });
    const [what, whose] = install === null ? ['copy', from] : ['install', to];
    return this.#longCall(handle, what, whose, timeoutMs, takesMs, () => {
      const begun = settled(begin);
      return () => settled(() => begun()());
    }).then((one) => one());
  }

  // ---------------------------------------------------------------------------------------------------------------- ends

  get plan(): PlanState {
    return this.controller.latest;
  }

  /** Runs until the plan is over; throws if it does not end within ten simulated minutes. */
  async untilOver(): Promise<PlanState> {
    const id = this.plan.id;
    await this.until(() => isFinished(this.plan), `plan ${id} does not end`);
    // What was sent late arrives, too.
    await this.scheduler.runFor(10_000);
    return this.plan;
  }

  async until(condition: () => boolean, what: string, limitMs = 600_000): Promise<void> {
    const held = await this.scheduler.runWhile(() => !condition(), this.scheduler.nowMs + limitMs);
    if (!held) {
      const batches = JSON.stringify(this.controller.machine.batches());
      throw new Error(
        `${what}; ${batches}; ${this.events.slice(-5).join('; ')}; ${this.shards.story.slice(-20).join('; ')}`,
      );
    }
  }

  /** The map is right, each slot has one owner who knows all of it, and nothing of it is left anywhere else. */
  expectTidy(): void {
    const { map } = this.controller;
    expectWhole(map);
    if (this.controller.machine.batches().length > 0) throw new Error('batches are left in flight');
    const known = map.shards.map((shard) => shard.id).join();
    const there = [...this.shards.all.keys()].sort((a, b) => a - b).join();
    if (known !== there) throw new Error(`the map has shards ${known}, nodes have ${there}`);
    for (const entry of map.shards) {
      const shard = this.shards.shard(entry.id);
      for (const slot of eachSlot(entry.slots)) {
        if (shard.slots.get(slot)?.state !== SlotState.Own)
          throw new Error(`s${entry.id} does not serve its slot ${slot}`);
        this.shards.checkTruth(shard, slot);
      }
      let owned = 0;
      for (const slot of shard.slots.values()) {
        if (slot.state === SlotState.Own) owned++;
        else if (slot.state !== SlotState.None || !slot.isEmpty) throw new Error(`left-overs at s${entry.id}`);
      }
      if (owned !== countSlots(entry.slots)) throw new Error(`s${entry.id} serves slots that are not its own`);
    }
  }
}

/** An error is a late answer like others: it is thrown where the call is awaited. */
function settled<T>(work: () => T): () => T {
  try {
    const value = work();
    return () => value;
  } catch (error) {
    return () => {
      throw error;
    };
  }
}
