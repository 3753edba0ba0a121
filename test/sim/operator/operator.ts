/**
 * Runs a random sequence of operator commands while nodes die and return, and checks that no sequence leaves the cluster
 * stuck. See "Operator commands" in docs/design/simulator.md.
 */
import type { ClusterView, PlanView, Result } from '../../../src/kv/api/index.ts';
import type { ClusterNode } from '../../../src/kv/node/index.ts';
import { SeededRandom } from '../../../src/seeded-random.ts';
import {
  hasMajority,
  isFormed,
  nodesOf,
  type ShardMap,
  SLOT_COUNT,
  shardName,
  undoneBy,
} from '../../../src/shardctrl/index.ts';
import { put, SimCluster, unwrap } from '../../support/sim-cluster.ts';
import { check } from '../disaster/ledger.ts';
import { checkNoEmptyShard, checkSameLayout } from '../invariants/controller/plan-outcome.ts';

const STEPS = 25;
const KEYS = 120;
const MAX_MACHINES = 7;
const TIMEOUT_MS = 5_000;
/** Work that has not advanced for this long is stalled. It exceeds the time after which a membership change is aborted. */
const STALL_MS = 45_000;
/** Long enough for every node to see that another one has died or returned. */
const DETECTION_MS = 12_000;

/** The errors with which a command may be refused, or end without a result. */
const REFUSALS = ['conflict', 'plan_impossible', 'not_found', 'no_leader', 'unavailable', 'outcome_unknown'];
/** The findings that a cluster may have at the end. Two replicas are the operator's choice. */
const HARMLESS = ['few_replicas', 'no_spare_capacity'];

/** By command or check, how often it was accepted or made. */
export type Coverage = Record<string, number>;

/** Throws on a violation, with the commands that led to it. */
export async function runOperator(seed: number): Promise<Coverage> {
  const random = new SeededRandom(seed).fork('operator');
  const cluster = await SimCluster.healthy({ nodes: random.int(3, 5), shards: random.int(1, 4), exactSeed: seed });
  const operator = new Operator(cluster, random);
  try {
    await operator.run();
  } catch (error) {
    throw new Error(`seed ${seed}: ${(error as Error).message}\n${operator.log.join('\n')}`, { cause: error });
  }
  return operator.coverage;
}

class Operator {
  readonly log: string[] = [];
  readonly coverage: Coverage = {};
  readonly #cluster: SimCluster;
  readonly #random: SeededRandom;
  /** The acknowledged values. */
  readonly #values = new Map<string, string>();
  /** The nodes that were accepted for a drain, and since which nothing has happened that could block it. */
  readonly #promisedDrains = new Set<string>();
  #map: ShardMap;
  #lastFaultMs = Number.NEGATIVE_INFINITY;

  constructor(cluster: SimCluster, random: SeededRandom) {
    this.#cluster = cluster;
    this.#random = random;
    this.#map = cluster.controller().map()!;
  }

  async run(): Promise<void> {
    const random = this.#random;
    for (let i = 0; i < KEYS; i++) await this.#write(`key/${i}`);
    for (let i = 0; i < STEPS; i++) {
      await random.pick(this.#steps()).call(this);
      await this.#write(`step/${i}`);
      await this.#wait(random.pick([0, 0, 50, 300, 2_000]));
    }
    await this.#restoreMajorities();
    await this.#makeHealthy();
    await this.#checkData();
  }

  /** Any command can come at any time, but those that concern the work in flight are more likely. */
  #steps(): (() => Promise<unknown>)[] {
    const controller = this.#cluster.leaderOf(0) === null ? null : this.#cluster.controller();
    const forPlan = [this.#pause, this.#resume, this.#cancel, this.#speed];
    const newPlans = [this.#reshard, this.#move, this.#changeReplicas, this.#undo];
    const forNodes = [this.#add, this.#drain, this.#cancelDrain, this.#changeMembers, this.#cancelMemberChange];
    const interruptions = [this.#kill, this.#kill, this.#awaitWork, this.#awaitWork, this.#awaitWork];
    return [
      ...[...forPlan, ...newPlans, ...forNodes, this.#drain, this.#kill, this.#revive, this.#revive, this.#awaitWork],
      ...(controller === null ? Array.from({ length: 10 }, () => this.#revive) : []),
      ...(controller?.runningPlan() ? [...forPlan, ...forPlan, ...interruptions] : [...newPlans, this.#reshard]),
      ...(this.map.draining.length > 0 ? [this.#cancelDrain, this.#cancelDrain, ...interruptions] : []),
    ];
  }

  // The cluster

  /** The newest map of any node that has run. */
  get map(): ShardMap {
    for (const { maps } of this.#cluster.nodes) if (maps.epoch > this.#map.epoch) this.#map = maps.map!;
    return this.#map;
  }

  get #members(): string[] {
    return this.map.nodes.map(({ id }) => id);
  }

  #isRunning(id: string): boolean {
    return this.#cluster.machine(id).node !== null;
  }

  #anyId(): string {
    return this.#random.pick(this.#members.filter((id) => this.#isRunning(id)));
  }

  #anyNode(): ClusterNode {
    return this.#cluster.node(this.#anyId());
  }

  #note(text: string): void {
    this.log.push(`${(this.#cluster.scheduler.nowMs / 1_000).toFixed(1)} s  ${text}`);
  }

  #count(name: string): void {
    this.coverage[name] = (this.coverage[name] ?? 0) + 1;
  }

  /** Lets time pass. An operator stops the process of a node that has left. */
  async #wait(ms: number): Promise<void> {
    await this.#cluster.scheduler.runFor(ms);
    for (const id of this.map.gone) if (this.#isRunning(id)) this.#cluster.kill(id);
  }

  async #write(key: string): Promise<void> {
    const value = key.padEnd(200, '.');
    const outcome = await this.#cluster.execute(this.#anyId(), put(key, value), { timeoutMs: 1_000 });
    if (outcome.kind !== 'failed') this.#values.set(key, value);
  }

  /** Sends a command to any node. Returns its result, or null if it was refused with a reason. */
  async #command<T>(name: string, detail: string, send: (admin: ClusterNode['admin']) => Promise<Result<T>>) {
    const result = await this.#cluster.settle(send(this.#anyNode().admin));
    this.#note(`${name} ${detail}: ${result.ok ? 'accepted' : `${result.error.code}: ${result.error.detail}`}`);
    if (!result.ok) check(REFUSALS.includes(result.error.code), `${name} failed with ${result.error.code}`);
    this.#count(result.ok ? name : `${name} refused`);
    return result.ok ? result.value : null;
  }

  async #status(): Promise<ClusterView> {
    return unwrap(await this.#cluster.settle(this.#anyNode().admin.cluster({}, TIMEOUT_MS)));
  }

  async #latestPlan(): Promise<PlanView | null> {
    const result = await this.#cluster.settle(this.#anyNode().admin.latestPlan({}, TIMEOUT_MS));
    return result.ok ? result.value : null;
  }

  // Commands

  /** A slow plan is still running when the next commands arrive. */
  #limits() {
    return { dry_run: false, ...(this.#random.chance(0.5) && { max_rate_bytes: 2_048 }) };
  }

  async #startPlan(name: string, request: object, send: (admin: ClusterNode['admin']) => Promise<Result<PlanView>>) {
    const plan = await this.#command(name, JSON.stringify(request), send);
    if (plan === null) return null;
    // A plan that adds replicas can take the nodes that a drain was going to use.
    this.#promisedDrains.clear();
    return plan;
  }

  async #reshard(): Promise<void> {
    const random = this.#random;
    const request = {
      shards: random.int(1, 6),
      method: random.pick(['auto', 'copy'] as const),
      ...(random.chance(0.2) && { by: random.pick(['slots', 'bytes'] as const) }),
      ...(random.chance(0.2) && { replicas: random.int(2, 4) }),
      ...this.#limits(),
    };
    await this.#startPlan('reshard', request, (admin) => admin.reshard(request, TIMEOUT_MS));
  }

  async #changeReplicas(): Promise<void> {
    const request = { replicas: this.#random.int(2, 5), dry_run: false };
    const plan = await this.#startPlan('replicas', request, (admin) => admin.reshard(request, TIMEOUT_MS));
    check(!plan?.moves.length, 'a change of the replicas moves slots');
  }

  async #move(): Promise<void> {
    const first = this.#random.int(0, SLOT_COUNT - 1);
    const slots = `${first}-${Math.min(SLOT_COUNT - 1, first + this.#random.int(0, 6_000))}`;
    const request = { slots, to: shardName(this.#random.pick(this.map.shards).id), ...this.#limits() };
    await this.#startPlan('move', request, (admin) => admin.move(request, TIMEOUT_MS));
  }

  async #undo(): Promise<void> {
    const plans = (await this.#latestPlan())?.history ?? [];
    const id = (this.#random.chance(0.5) || plans.length === 0 ? plans[0] : this.#random.pick(plans))?.id ?? 'p1';
    const request = { id, method: this.#random.pick(['auto', 'copy'] as const), ...this.#limits() };
    const undo = await this.#startPlan('undo', request, (admin) => admin.undoPlan(request, TIMEOUT_MS));
    if (undo?.state !== 'running' || this.#random.chance(0.5)) return;
    await this.#wait(this.#random.pick([50, 500, 3_000]));
    await this.#cancel();
    if (!(await this.#awaitWork())) return;
    await this.#startPlan('undo again', request, (admin) => admin.undoPlan(request, TIMEOUT_MS));
  }

  async #control(action: 'pause' | 'resume' | 'cancel'): Promise<void> {
    const id = (await this.#latestPlan())?.id ?? 'p1';
    await this.#command(action, id, (admin) => admin[`${action}Plan`]({ id }, TIMEOUT_MS));
  }

  async #speed(): Promise<void> {
    const id = (await this.#latestPlan())?.id ?? 'p1';
    const request = {
      id,
      max_latency_ms: this.#random.pick([5, 500]),
      max_rate_bytes: this.#random.pick([2_048, null]),
    };
    const plan = await this.#command('speed', JSON.stringify(request), (admin) =>
      admin.setPlanSpeed(request, TIMEOUT_MS),
    );
    if (plan === null) return;
    check(plan.max_latency_ms === request.max_latency_ms, 'a plan ignores its new latency limit');
    check((plan.max_rate_bytes ?? null) === request.max_rate_bytes, 'a plan ignores its new copy limit');
  }

  #pause = () => this.#control('pause');
  #resume = () => this.#control('resume');
  #cancel = () => this.#control('cancel');

  async #add(isNeeded = false): Promise<void> {
    const cluster = this.#cluster;
    if (cluster.machines.size >= MAX_MACHINES && !isNeeded) return;
    const id = `n${cluster.machines.size + 1}`;
    this.#note(`add ${id}`);
    this.#count('add');
    await cluster.join(id, this.#members);
  }

  async #drain(id = this.#random.pick(this.#members)): Promise<boolean> {
    const isNew = !this.map.draining.includes(id);
    const isKnown = this.#cluster.scheduler.nowMs - this.#lastFaultMs > DETECTION_MS;
    const node = await this.#command('drain', id, (admin) => admin.removeNode({ id }, TIMEOUT_MS));
    if (node !== null && isNew && isKnown) this.#promisedDrains.add(id);
    return node !== null;
  }

  async #cancelDrain(id = this.#random.pick(this.map.draining.length > 0 ? this.map.draining : this.#members)) {
    const isDraining = this.map.draining.includes(id);
    const name = isDraining ? 'cancel drain' : 'cancel no drain';
    const node = await this.#command(name, id, (admin) => admin.cancelDrain({ id }, TIMEOUT_MS));
    check(!node?.draining, `${id} is still draining after the cancellation`);
    this.#promisedDrains.delete(id);
  }

  async #changeMembers(): Promise<void> {
    const random = this.#random;
    const shard = random.pick(this.map.shards);
    const others = this.#members.filter((id) => !nodesOf(shard).includes(id));
    const add = random.shuffle(others).slice(0, random.int(0, 1));
    const remove = add.length === 0 || random.chance(0.7) ? [random.pick(nodesOf(shard))] : [];
    const request = { id: shardName(shard.id), add, remove };
    await this.#command('members', JSON.stringify(request), (admin) => admin.changeMembers(request, TIMEOUT_MS));
    this.#promisedDrains.clear();
  }

  async #cancelMemberChange(): Promise<void> {
    const joining = this.map.shards.filter((shard) => shard.joining.length > 0);
    const id = shardName(this.#random.pick(joining.length > 0 ? joining : this.map.shards).id);
    await this.#command('cancel members', id, (admin) => admin.cancelMemberChange({ id }, TIMEOUT_MS));
  }

  // Faults

  async #kill(): Promise<void> {
    // One node that stays in the cluster is needed to take the commands.
    const running = this.#members.filter((id) => this.#isRunning(id));
    const id = this.#random.pick(running);
    if (running.every((other) => other === id || this.map.draining.includes(other))) return;
    this.#note(`kill ${id}`);
    this.#cluster.kill(id, this.#random.pick(['kill', 'power-cut'] as const));
    this.#lastFaultMs = this.#cluster.scheduler.nowMs;
    this.#promisedDrains.clear();
    if (this.#random.chance(0.6)) await this.#wait(DETECTION_MS + 1);
  }

  async #revive(): Promise<void> {
    const [id] = this.#random.shuffle(this.#members.filter((id) => !this.#isRunning(id)));
    if (id === undefined) return;
    this.#note(`start ${id}`);
    await this.#cluster.start(id);
  }

  // Checks

  /** Describes the unfinished work, so that the text changes whenever it advances. Empty if there is none. */
  #work(): string {
    const cluster = this.#cluster;
    if (cluster.leaderOf(0) === null) return 'no controller';
    const controller = cluster.controller();
    const plan = controller.runningPlan();
    const copied = controller.batches().map(({ phase, progress }) => `${phase} ${progress?.keys}`);
    return [
      plan && JSON.stringify([plan.moves.map(({ moved }) => moved), plan.resizes, copied]),
      ...controller.map()!.draining,
      ...controller.changes().map(({ id, givenUp }) => `change ${id} ${givenUp}`),
    ]
      .filter(Boolean)
      .join();
  }

  /** Waits until all work has ended or stalled, and checks that the status explains a stall. Returns true if it has ended. */
  async #awaitWork(): Promise<boolean> {
    const { scheduler } = this.#cluster;
    // Work that keeps being aborted and started again returns to a state that it has had before.
    const seen = new Set<string>();
    for (let sinceMs = scheduler.nowMs; scheduler.nowMs - sinceMs < STALL_MS; await this.#wait(500)) {
      const work = this.#work();
      if (work === '') {
        this.#checkPlans();
        return true;
      }
      if (!seen.has(work)) sinceMs = scheduler.nowMs;
      seen.add(work);
      check(seen.size < 2_000, 'the work never ends');
    }
    await this.#checkStallIsExplained();
    return false;
  }

  async #checkStallIsExplained(): Promise<void> {
    const { findings = [] } = await this.#status();
    const status = findings.map(({ message }) => message).join('; ');
    this.#note(`stalled: ${status}`);
    this.#count('stall');
    const says = (code: string, text = ''): boolean =>
      findings.some((finding) => finding.code === code && finding.message.includes(text));
    // Nothing proceeds without the controller.
    if (says('controller_no_leader')) return;
    const controller = this.#cluster.controller();
    const plan = controller.runningPlan();
    if (plan?.status === 'paused') check(says('plan_paused', plan.id), `the status omits that ${plan.id} is paused`);
    else if (plan !== null)
      check(says('automation_blocked', `plan ${plan.id}`), `the status omits what ${plan.id} waits for`);
    for (const id of this.map.draining) {
      check(!this.#promisedDrains.has(id), `the drain of ${id} was accepted, but does not end`);
      check(says('automation_blocked', `drain of ${id}`), `the status omits what the drain of ${id} waits for`);
    }
    for (const { group } of controller.changes()) {
      const name = group === 0 ? 'the controller' : shardName(group);
      check(says('automation_blocked', `change of ${name}`), `the status omits what the change of ${name} waits for`);
    }
  }

  /** Checks the layout that the latest plan has left. */
  #checkPlans(): void {
    const controller = this.#cluster.controller();
    const [plan, map] = [controller.latestPlan(), controller.map()!];
    if (plan === null) return;
    const leftover = plan.status === 'done' ? null : checkNoEmptyShard(map, plan);
    check(leftover === null, `after ${plan.id}, ${leftover}`);
    if (plan.kind !== 'undo' || plan.status !== 'done') return;
    const ids = controller.history().map(({ id }) => id);
    const since = ids.slice(0, ids.indexOf(undoneBy(plan)!) + 1).reverse();
    // The slots stayed as they were before the undone plan until that plan or a later one published a batch.
    const [first] = since.flatMap((id) => controller.receipts(id, 0, 1));
    if (first === undefined) return;
    this.#count('undo checked');
    const difference = checkSameLayout(controller.mapAt(first.epoch - 1)!, map);
    check(difference === null, `after ${plan.id}, ${difference}`);
  }

  /** Starts just enough of the dead nodes for every group to have a majority. The others are permanently lost. */
  async #restoreMajorities(): Promise<void> {
    for (;;) {
      await this.#wait(DETECTION_MS);
      const isRunning = (id: string): boolean => this.#isRunning(id);
      const shards = this.map.shards.filter(isFormed);
      const groups = [0, ...shards.map(({ id }) => id)];
      const hasAll = [this.map.controller, ...shards].every((group) => hasMajority(nodesOf(group), isRunning));
      if (hasAll && groups.every((group) => this.#cluster.leaderOf(group) !== null)) return;
      check(!this.#members.every(isRunning), 'a group has no leader although all nodes run');
      await this.#revive();
    }
  }

  /** Follows "When nothing makes progress" in docs/operators/failures.md. */
  async #makeHealthy(): Promise<void> {
    this.#note('make healthy');
    if ((await this.#latestPlan())?.state === 'paused') await this.#control(this.#random.pick(['resume', 'cancel']));
    if (!(await this.#awaitWork())) {
      if (this.#cluster.controller().runningPlan() !== null) await this.#control('cancel');
      for (const id of this.map.draining) await this.#cancelDrain(id);
      check(await this.#awaitWork(), 'cancelled work does not end');
    }
    for (const id of this.#members.filter((id) => !this.#isRunning(id))) {
      for (let added = 0; !(await this.#drain(id)); added++) {
        check(added < 5, `the drain of the dead node ${id} is refused however many nodes are added`);
        await this.#add(true);
        await this.#wait(DETECTION_MS);
      }
      check(await this.#awaitWork(), `the dead node ${id} cannot be removed`);
    }
    for (const endMs = this.#cluster.scheduler.nowMs + STALL_MS; ; await this.#wait(1_000)) {
      const faults = (await this.#status()).findings.filter(({ code }) => !HARMLESS.includes(code));
      if (faults.length === 0) return;
      check(this.#cluster.scheduler.nowMs < endMs, `not healthy: ${faults.map(({ message }) => message).join('; ')}`);
    }
  }

  async #checkData(): Promise<void> {
    for (const [key, value] of this.#values)
      check((await this.#cluster.value(this.#anyId(), key)) === value, `${key} is lost`);
    check(this.#cluster.errors.length === 0, `errors were logged: ${this.#cluster.errors[0]}`);
  }
}
