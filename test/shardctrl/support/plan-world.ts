/** Runs plan drivers against an in-memory controller and fake shards, in simulated time with scripted faults. */

import type { GroupId } from '../../../src/raft/index.ts';
import { SeededRandom } from '../../../src/seeded-random.ts';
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
  containsSlot,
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
  subtractSlots,
  type UnownedRowHolders,
} from '../../../src/shardctrl/index.ts';
import { SimClock, SimScheduler } from '../../support/clock.ts';
import { type FakePage, FakeShards } from './fake-shards.ts';
import { expectSingleOwners, MemoryController } from './memory-controller.ts';

export interface Call {
  /** Sequence number across all drivers, from 1. */
  readonly number: number;
  /** `cut_over`, `copy`, `propose publish`, … An `install` is sent by the source during a `cut_over`. */
  readonly what: string;
  /** The target; 0 is the controller. */
  readonly shard: GroupId;
  readonly driver: DriverHandle;
}

/** The fault injected into a call; empty for none. */
export interface Fault {
  readonly request?: 'arrives' | 'lost';
  readonly response?: 'arrives' | 'lost';
  /** Delivers a duplicate of the request after this delay. */
  readonly duplicateAfterMs?: number;
}

interface DriverHandle {
  readonly driver: PlanDriver;
  /** The stale state it sees after being isolated; null while it leads. */
  cutOff: ControllerView | null;
}

interface CopyRecord {
  readonly since: ChangeCursor | null;
  readonly startedMs: number;
  readonly takesMs: number;
  readonly keys: number;
}

const NO_FAULT: Fault = {};

/** The Install that follows the last changes, if they are copied within `withinMs`. */
interface Install {
  readonly command: SlotCommand;
  readonly withinMs: number;
}
type Answered = { readonly kind: 'answered'; readonly response: SlotResponse };

export class PlanWorld {
  readonly scheduler = new SimScheduler();
  readonly clock = new SimClock(this.scheduler);
  readonly shards = new FakeShards();
  readonly random: SeededRandom;
  readonly controller: MemoryController;
  readonly events: string[] = [];
  readonly calls: string[] = [];
  unownedRowHolders: UnownedRowHolders = 'none';
  readonly copies: CopyRecord[] = [];
  readonly down = new Set<GroupId>();
  /** Chooses the fault for each call; tests replace it. */
  fault: (call: Call) => Fault = () => NO_FAULT;
  /** Duration of a purge. */
  purgeMs = (): number => this.random.between(5, 60);
  /** How long copying one key takes. */
  copyMs = 0.01;
  /** The instance that issues cursors; cursors of other instances are invalid. */
  exporter = 'n1/1';
  /** Number of upcoming copies that lose their records. */
  brokenCopies = 0;
  /** Number of upcoming bulk copies that report a cursor, as if records remained. */
  partialScans = 0;
  removed = true;
  /** Nodes that do not respond to `leftoverReplicas`. */
  readonly silent = new Set<string>();
  leader: DriverHandle | null = null;
  readonly #settings: Partial<DriverSettings>;
  readonly #cutOvers = new Map<string, Promise<CutoverResponse>>();
  #number = 0;

  private constructor(controller: MemoryController, seed: number, settings: Partial<DriverSettings>) {
    this.controller = controller;
    this.random = new SeededRandom(seed);
    this.#settings = settings;
    this.shards.nowMs = () => this.clock.monotonicMs();
    for (const shard of controller.map.shards) this.shards.create(shard.id, shard.slots);
    controller.machine.onChange(() => this.#follow());
  }

  static async make(shards: number, seed = 1, settings: Partial<DriverSettings> = {}): Promise<PlanWorld> {
    return new PlanWorld(await MemoryController.cluster(3, shards), seed, settings);
  }

  /** Creates and removes shards to match the map, as nodes would. */
  #follow(): void {
    for (const { id } of this.controller.map.shards) {
      if (!this.shards.all.has(id)) this.scheduler.after(20, () => this.shards.all.has(id) || this.shards.create(id));
    }
    for (const id of this.controller.machine.retired()) {
      if (this.removed) this.scheduler.after(30, () => this.shards.all.delete(id));
    }
  }

  fill(slots: SlotRanges, keysPerSlot: number): void {
    for (const slot of eachSlot(slots)) {
      for (let i = 0; i < keysPerSlot; i++) this.shards.write(slot, `k${i}`, i);
    }
  }

  /** Starts clients that keep writing to these slots. */
  writers(slots: readonly number[], everyMs: number): void {
    let value = 1_000;
    const write = (): void => {
      const slot = this.random.pick(slots);
      this.shards.write(slot, `k${this.random.int(0, 5)}`, this.random.chance(0.3) ? null : value++);
      this.scheduler.after(everyMs, write);
    };
    write();
  }

  // Drivers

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

  crash(): void {
    this.leader?.driver.stop();
    this.cutOff();
  }

  /** Deposes the leader without stopping it, so that it keeps acting on stale state. */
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
      verification: () => undefined,
      tombstones: () => kept,
      changes: () => [],
      settings: () => SETTINGS_DEFAULT,
    };
    this.leader = null;
  }

  #latency(): number {
    return this.random.between(0.5, 3);
  }

  #faultFor(what: string, shard: GroupId, driver: DriverHandle): Fault {
    this.calls.push(what);
    return this.fault({ number: ++this.#number, what, shard, driver });
  }

  #controllerPort(handle: DriverHandle): ControllerPort {
    return {
      state: () => handle.cutOff ?? this.controller.machine,
      onChange: (listener) => this.controller.machine.onChange(() => handle.cutOff === null && listener()),
      propose: (command) =>
        new Promise<ControllerProposalOutcome>((resolve) => {
          const fault = this.#faultFor(`propose ${command.kind}`, 0, handle);
          const timer = this.scheduler.after(500, () => resolve({ kind: 'unknown' }));
          const response = (proposed: ControllerProposalOutcome): void => {
            timer.cancel();
            resolve(proposed);
          };
          if (fault.duplicateAfterMs !== undefined)
            this.scheduler.after(fault.duplicateAfterMs, () => this.apply(command));
          if (fault.request === 'lost') return;
          this.scheduler.after(this.#latency(), () => {
            if (handle.cutOff !== null) return response({ kind: 'rejected' });
            const result = this.apply(command);
            if (fault.response !== 'lost') response({ kind: 'applied', result, index: this.controller.index });
          });
        }),
    };
  }

  apply(command: ControllerCommand) {
    const result = this.controller.apply(command, this.clock.monotonicMs());
    expectSingleOwners(this.controller.map);
    return result;
  }

  #call<T>(handle: DriverHandle, what: string, shard: GroupId, timeoutMs: number, work: () => T): Promise<T> {
    return this.#longCall(handle, what, shard, timeoutMs, 0, () => work);
  }

  /** Calls `begin` when the request arrives, and the function it returns `takesMs` later. */
  #longCall<T>(
    handle: DriverHandle,
    what: string,
    shard: GroupId,
    timeoutMs: number,
    takesMs: number,
    begin: () => () => T,
  ): Promise<T> {
    return new Promise<T>((resolve, reject) => {
      const fault = this.#faultFor(what, shard, handle);
      const lost = (): void => reject(new ShardUnavailable(`s${shard} did not response ${what}`));
      const timer = this.scheduler.after(timeoutMs, lost);
      const unreachable = (): boolean => this.down.has(shard) || (shard !== 0 && !this.shards.all.has(shard));
      const execute = (done: (value: T) => void): void => {
        if (unreachable()) return;
        const end = begin();
        if (takesMs === 0) return done(end());
        this.scheduler.after(takesMs, () => {
          if (!unreachable()) done(end());
        });
      };
      if (fault.duplicateAfterMs !== undefined)
        this.scheduler.after(fault.duplicateAfterMs, () => execute(() => undefined));
      if (fault.request === 'lost') return;
      this.scheduler.after(this.#latency(), () =>
        execute((value) => {
          if (fault.response === 'lost') return;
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
      copy: async (request, timeoutMs) => (await this.#copy(handle, request, null, timeoutMs)) as CopyResponse,
      cutOver: (request, timeoutMs) =>
        this.#call(handle, 'cut_over', request.from, timeoutMs, () => this.#cutOver(handle, request)).then(
          (end) => end,
        ),
      splitStep: () => Promise.reject(new Error('unexpected split')),
      slotStats: (shard, slots, timeoutMs) =>
        this.#call(handle, 'stats', shard, timeoutMs, () => this.#stats(shard, slots)),
      purged: (shard, slots, timeoutMs) =>
        this.#call(handle, 'purged', shard, timeoutMs, () => shards.isPurged(shard, slots)),
      ready: (shard, timeoutMs) => this.#call(handle, 'ready', shard, timeoutMs, () => undefined),
      probeCommit: (shard, timeoutMs) => this.#call(handle, 'probe', shard, timeoutMs, () => undefined),
      probeWritable: (shard, timeoutMs) => this.#call(handle, 'probe', shard, timeoutMs, () => undefined),
      expediteCleanup: async () => this.unownedRowHolders,
      // Not used by the plan driver.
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
    const response = this.shards.command(shard, command);
    if (command.kind === 'release' && response.kind === 'ok') {
      const purge = (): void => {
        if (this.down.has(shard)) this.scheduler.after(50, purge);
        else this.shards.purge(shard, command.move, command.slots);
      };
      this.scheduler.after(this.purgeMs(), purge);
    }
    return response;
  }

  #stats(shard: GroupId, slots: SlotRanges): SlotStats[] {
    const stats: SlotStats[] = [];
    for (const slot of eachSlot(slots)) {
      const { keys, bytes } = this.shards.shard(shard).totals([[slot, slot]]);
      if (keys > 0) stats.push({ slot, keys, bytes });
    }
    return stats;
  }

  /** Caches the response per round, like the real source leader. */
  #cutOver(handle: DriverHandle, request: CutoverRequest): Promise<CutoverResponse> {
    const name = `${request.from} ${request.move} ${request.round}`;
    const response = this.#cutOvers.get(name) ?? this.#cutOverOnce(handle, request);
    this.#cutOvers.set(name, response);
    return response;
  }

  async #cutOverOnce(handle: DriverHandle, request: CutoverRequest): Promise<CutoverResponse> {
    const { from, to, move, round, slots, since, maxPauseMs } = request;
    const beganMs = this.clock.monotonicMs();
    const passedMs = (): number => this.clock.monotonicMs() - beganMs;
    const response = this.#command(from, { kind: 'freeze', move, round, slots });
    await new Promise<void>((resume) => this.scheduler.after(this.#latency(), resume));
    if (response.kind !== 'frozen') return { kind: 'rejected', shard: from, reason: response };
    const frozen = response.receipt;
    const { digest, revision, clockMs } = frozen;
    const command: SlotCommand = {
      kind: 'install',
      move,
      round,
      slots,
      digest,
      revision,
      clockMs,
      handoff: { freeze: [from, frozen.index], inherited: [] },
    };
    const withinMs = maxPauseMs - passedMs();
    const late: CutoverResponse = { kind: 'late', frozen, changeCursor: since };
    try {
      const copy = { from, to, move, slots, since, maxRate: null, cursor: null, throttled: false, writeDelayMs: 0 };
      const copied = await this.#copy(handle, copy, { command, withinMs }, withinMs + 2 * passedMs());
      if (copied.kind === 'copied') return { ...late, changeCursor: copied.changeCursor };
      const response = 'reason' in copied ? copied.reason : copied.response;
      if (response.kind === 'mismatch') return { kind: 'mismatch', frozen, totals: response.totals };
      if (response.kind !== 'installed') return { kind: 'rejected', shard: to, reason: response };
      return { kind: 'installed', frozen, installed: response, pauseMs: passedMs() };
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
    const sequence = since === null || since.issuer === this.exporter ? (since?.sequence ?? null) : 0;
    const source = this.shards.all.get(from);
    const keys =
      source === undefined
        ? 0
        : sequence === null
          ? source.totals(slots).keys
          : this.shards.dirtyAfter(from, slots, sequence);
    // Changes made during the copy are left for the next one.
    const begin = (): (() => CopyResponse | Answered) => {
      if (this.down.has(from) || !this.shards.all.has(from)) throw new ShardUnavailable(`s${from} does not response`);
      const upTo = sequence === null ? 0 : this.shards.shard(from).dirtySequence;
      const page = this.shards.page(from, move, slots, sequence);
      if (page !== null && this.brokenCopies > 0) {
        this.brokenCopies--;
        for (const entries of page.values()) entries.clear();
      }
      return () => deliver(upTo, page);
    };
    const deliver = (upTo: number, page: FakePage | null): CopyResponse | Answered => {
      // Install is sent even without a page.
      if (page === null && install !== null) return { kind: 'answered', response: this.#command(to, install.command) };
      if (page === null) return { kind: 'rejected', reason: { kind: 'stale' } };
      // An empty copy sends no page, so it does not notice an unreachable destination.
      const hasPage = sequence === null || [...page.values()].some((entries) => entries.size > 0);
      if ((hasPage || install !== null) && (this.down.has(to) || !this.shards.all.has(to)))
        throw new ShardUnavailable(`s${to} does not response`);
      const rejection = hasPage ? this.shards.mergePage(to, move, page) : null;
      if (rejection !== null) return { kind: 'rejected', reason: rejection };
      if (install !== null && takesMs <= install.withinMs) {
        return { kind: 'answered', response: this.#command(to, install.command) };
      }
      const left = this.shards.dirtyAfter(from, slots, upTo);
      const cursor = since === null && this.partialScans > 0 ? 'EA==' : null;
      if (cursor !== null) this.partialScans--;
      return {
        kind: 'copied',
        records: keys,
        bytes: keys * 10,
        changeCursor: { issuer: this.exporter, sequence: upTo },
        ...(since === null && { scan: { cursor, keys, bytes: keys * 10, totalBytes: keys * 10 } }),
        left,
        leftBytes: left,
      };
    };
    const pacedMs = maxRate === null ? 0 : (keys * 10 * 1000) / maxRate;
    const takesMs = Math.max(keys * this.copyMs, pacedMs);
    this.copies.push({ since, startedMs: this.clock.monotonicMs(), takesMs, keys });
    const [what, target] = install === null ? ['copy', from] : ['install', to];
    return this.#longCall(handle, what, target, timeoutMs, takesMs, () => {
      const begun = settled(begin);
      return () => settled(() => begun()());
    }).then((one) => one());
  }

  // Waiting and assertions

  get plan(): PlanState {
    return this.controller.latest;
  }

  /** Runs until the plan finishes. Throws after ten simulated minutes. */
  async untilFinished(): Promise<PlanState> {
    const id = this.plan.id;
    await this.until(() => isFinished(this.plan), `plan ${id} does not end`);
    // Let delayed messages arrive.
    await this.scheduler.runFor(10_000);
    return this.plan;
  }

  async until(condition: () => boolean, what: string, limitMs = 600_000): Promise<void> {
    const held = await this.scheduler.runWhile(() => !condition(), this.scheduler.nowMs + limitMs);
    if (!held) {
      const batches = JSON.stringify(this.controller.machine.batches());
      throw new Error(
        `${what}; ${batches}; ${this.events.slice(-5).join('; ')}; ${this.shards.trace.slice(-20).join('; ')}`,
      );
    }
  }

  /** Asserts that each slot is served, with all its data, by its owner in the map, and has no data elsewhere. */
  expectConsistent(): void {
    const { map } = this.controller;
    expectSingleOwners(map);
    if (this.controller.machine.batches().length > 0) throw new Error('batches are left in flight');
    const known = map.shards.map((shard) => shard.id).join();
    const hosted = [...this.shards.all.keys()].sort((a, b) => a - b).join();
    if (known !== hosted) throw new Error(`the map has shards ${known}, nodes have ${hosted}`);
    for (const entry of map.shards) {
      const shard = this.shards.shard(entry.id);
      const moved = [
        ...subtractSlots(entry.slots, shard.initialSlots),
        ...subtractSlots(shard.initialSlots, entry.slots),
      ];
      // All other slots were never touched or written.
      for (const slot of new Set([...eachSlot(moved), ...shard.slots.keys(), ...this.shards.acknowledged.keys()])) {
        const owned = containsSlot(entry.slots, slot);
        const state = shard.stateOf(slot);
        if (state !== (owned ? SlotState.Own : SlotState.None))
          throw new Error(`s${entry.id} has slot ${slot} in state ${state}`);
        if (owned) this.shards.checkData(shard, slot);
        else if (shard.slots.get(slot)?.isEmpty === false) throw new Error(`s${entry.id} keeps data of slot ${slot}`);
      }
    }
  }
}

/** Runs `work` now and defers its result or error until the returned function is called. */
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

/** Shrinks to one shard while no node confirms the deletion of its replicas. */
export async function shrinkWithoutConfirmation(shards: number, silent = ['n1', 'n2', 'n3']): Promise<PlanState> {
  // A shard that has given slots away is kept for its history, so only the empty ones of a cancelled plan are waited for.
  const world = await PlanWorld.make(1);
  world.elect();
  world.apply({ kind: 'reshard', shards });
  world.apply({ kind: 'plan_control', plan: 'p1', action: 'cancel' });
  await world.untilFinished();
  world.removed = false;
  for (const node of silent) world.silent.add(node);
  world.apply({ kind: 'reshard', shards: 1 });
  return world.untilFinished();
}
