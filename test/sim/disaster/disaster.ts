/**
 * Destroys a majority during a reshard and cross-shard transfers, recovers, and replaces the lost nodes. It uses a
 * cluster of its own, because the other invariants hold only as long as no committed entry is lost.
 */
import type { RecoveryView } from '../../../src/kv/api/index.ts';
import { kvMachineOf } from '../../../src/kv/cluster/replica/state-access.ts';
import { decodeCommand, KvStateMachine } from '../../../src/kv/storage/store/index.ts';
import { SeededRandom } from '../../../src/seeded-random.ts';
import {
  countSlots,
  equalSlots,
  intersectSlots,
  isRecovering,
  rebuildsOf,
  SLOT_COUNT,
} from '../../../src/shardctrl/index.ts';
import { verify } from '../../integration/verify/verify-helpers.ts';
import { SimCluster, unwrap } from '../../support/sim-cluster.ts';
import { beforeCall, withSpies } from '../common/spy.ts';
import { check, Ledger, shardReplicas } from './ledger.ts';

/** The numbers of nodes and of lost nodes. With four nodes, a shard or the controller can lose every replica. */
const SHAPES = [
  [3, 2],
  [5, 2],
  [2, 1],
  [3, 2],
  [5, 3],
  [4, 3],
] as const;
const EXPECTED_ERRORS = /wrong_incarnation|ended by the recovery/;
const TRIGGERS = ['begin_export', 'page', 'freeze', 'install', 'release', 'txn_lock', 'txn_commit', 'txn_finish'];
const SPLIT_TRIGGERS = ['split', 'split', 'fence', 'release'];

const mapOf = ({ nodes }: SimCluster) => nodes.sort((a, b) => b.maps.epoch - a.maps.epoch)[0]!.maps.map!;

/** Returns the reports of all attempts to recover. Throws on a violation. */
export async function runDisaster(seed: number): Promise<readonly RecoveryView[]> {
  const random = new SeededRandom(seed).fork('disaster');
  const [nodes, losses] = random.pick(SHAPES);
  const cluster = await SimCluster.healthy({ nodes, shards: 3, exactSeed: seed });
  const majority = random.shuffle([...cluster.node('n1').maps.membersOf(random.int(1, 2))]).slice(0, 2);
  const ids = [...new Set([...majority, ...random.shuffle([...cluster.machines.keys()])])];
  return new Disaster(cluster, random, ids.slice(0, losses), ids.slice(losses)).run();
}

class Disaster {
  readonly #cluster: SimCluster;
  readonly #random: SeededRandom;
  readonly #lost: readonly string[];
  readonly #survivors: readonly string[];
  readonly #ledger: Ledger;
  readonly #reports: RecoveryView[] = [];

  constructor(cluster: SimCluster, random: SeededRandom, lost: readonly string[], survivors: readonly string[]) {
    this.#cluster = cluster;
    this.#random = random;
    this.#lost = lost;
    this.#survivors = survivors;
    this.#ledger = new Ledger(cluster);
  }

  async run(): Promise<readonly RecoveryView[]> {
    const [cluster, random, ledger] = [this.#cluster, this.#random, this.#ledger];
    await cluster.settle(Promise.all(Array.from({ length: 40 }, () => ledger.transfer())));
    const lags = this.#lost.length > 1 && random.chance(0.5);
    const endLag = lags ? await this.#startLag() : null;
    const pauseMs = (): number => random.int(0, 40);
    const clients = Promise.all([
      ...[1, 2].map(() => ledger.run(() => ledger.transfer(), pauseMs)),
      ledger.run(() => ledger.burst(random), pauseMs),
    ]);
    const shards = random.pick([2, 4, 6]);
    await this.#reshard(this.#lost[0]!, shards);
    // Doubling consists of three splits, each applied by up to three replicas.
    await (shards === 6 ? this.#awaitTrigger(SPLIT_TRIGGERS, 9) : this.#awaitTrigger(TRIGGERS, 30));
    const checkCounters = this.#noteCounters();
    for (const id of this.#lost) cluster.kill(id, 'power-cut');
    ledger.stop();
    await cluster.scheduler.runFor(random.int(100, 5_000));
    endLag?.();
    ledger.noteApplied();
    if (random.chance(0.3)) await this.#restartSurvivor();
    if (await this.#recover()) {
      checkCounters();
      await cluster.settle(clients);
      await this.#checkSettled();
      await cluster.settle(ledger.audit(this.#reports));
      await this.#checkFenced();
      await this.#checkRegrowth();
      await cluster.settle(ledger.audit(this.#reports));
    }
    ledger.client.close();
    const errors = cluster.errors.filter((line) => !EXPECTED_ERRORS.test(line));
    check(errors.length === 0, `errors were logged: ${errors[0]}`);
    return this.#reports;
  }

  /** Cuts a survivor off from some groups, so that its logs end at different times. Returns the undo function. */
  async #startLag(): Promise<() => void> {
    const { host } = this.#cluster.node(this.#survivors[0]!);
    const replicas = this.#random
      .shuffle(host.groups())
      .slice(0, this.#random.int(1, 2))
      .map((group) => host.get(group)!);
    for (const replica of replicas) {
      for (const id of this.#cluster.machines.keys())
        if (id !== this.#survivors[0] && replica.transferLeader(id).ok) break;
    }
    await this.#cluster.scheduler.runFor(200);
    let isOver = false;
    for (const replica of replicas) {
      const fromMs = this.#cluster.scheduler.nowMs + this.#random.pick([0, this.#random.int(0, 600)]);
      const step = replica.step.bind(replica);
      replica.step = (from, message) => {
        if (isOver || this.#cluster.scheduler.nowMs < fromMs) step(from, message);
      };
    }
    return () => {
      isOver = true;
    };
  }

  async #reshard(at: string, shards: number): Promise<void> {
    unwrap(await this.#cluster.settle(this.#cluster.node(at).admin.reshard({ shards, dry_run: false }, 20_000)));
  }

  /** Returns just after a replica has applied a random step, or once the plan is over. */
  async #awaitTrigger(kinds: readonly string[], maxCount: number): Promise<void> {
    const { scheduler } = this.#cluster;
    const kind = this.#random.pick(kinds);
    let left = this.#random.int(1, maxCount);
    const spy = beforeCall(KvStateMachine.prototype, 'apply', ({ data }) => {
      const decoded = decodeCommand(data);
      if ('command' in decoded && decoded.command.kind === kind) left--;
    });
    await withSpies(() => scheduler.runWhile(() => left > 0, scheduler.nowMs + 2_000), [spy]);
  }

  /** Returns the check that nothing which the lost nodes have issued can be issued again. */
  #noteCounters(): () => void {
    const cluster = this.#cluster;
    const revision = Math.max(...shardReplicas(cluster).map((replica) => kvMachineOf(replica).revision));
    const { epoch } = mapOf(cluster);
    const logs = cluster.nodes.flatMap(({ host }) =>
      host.groups().map((group) => [group, host.get(group)!.applied] as const),
    );
    return () => {
      check(mapOf(cluster).epoch > epoch, `the epoch fell below ${epoch}`);
      for (const { id } of mapOf(cluster).shards)
        check(cluster.shard(id).revision >= revision, `s${id} can repeat revisions`);
      for (const [group, applied] of logs) {
        const leader = cluster.node(this.#survivors[0]!).maps.retired.includes(group) ? null : cluster.leaderOf(group);
        check(leader === null || cluster.replica(leader, group).applied > applied, `group ${group} reuses log indexes`);
      }
    };
  }

  async #restartSurvivor(id = this.#random.pick(this.#survivors)): Promise<void> {
    this.#cluster.kill(id, 'power-cut');
    await this.#cluster.start(id);
  }

  /** Runs the recovery until it completes, cutting the power during some attempts. False if it was not needed. */
  async #recover(): Promise<boolean> {
    const [cluster, random, lost] = [this.#cluster, this.#random, this.#lost];
    for (let interruptions = random.int(0, 2); ; interruptions--) {
      const at = random.pick(this.#survivors);
      const { admin } = cluster.node(at);
      const preview = unwrap(await cluster.settle(admin.recover({ lost }, 30_000)));
      if (preview.confirm === null) return this.#reports.length > 0;
      check(this.#reports.at(-1)?.state !== 'recovered', `recovery is needed again: ${JSON.stringify(preview.groups)}`);
      let isDone = false;
      const running = admin.recover({ lost, confirm: preview.confirm }, 30_000).finally(() => {
        isDone = true;
      });
      const untilMs = cluster.scheduler.nowMs + (interruptions > 0 ? random.int(0, random.pick([10, 600])) : 40_000);
      await cluster.scheduler.runWhile(() => this.#checkOneOwner() && !isDone, untilMs);
      if (isDone || interruptions === 0) this.#reports.push(unwrap(await cluster.settle(running)));
      else {
        this.#reports.push(preview);
        await this.#restartSurvivor(at);
      }
      if (isDone && random.chance(0.5)) await this.#restartSurvivor();
    }
  }

  #checkOneOwner(): true {
    const leaders = shardReplicas(this.#cluster).filter((replica) => replica.isReadyLeader);
    for (const a of leaders) {
      for (const b of leaders.filter(({ group }) => group > a.group)) {
        const shared = intersectSlots(kvMachineOf(a).servedSlots(), kvMachineOf(b).servedSlots());
        check(shared.length === 0, `s${a.group} and s${b.group} both serve slots ${shared}`);
      }
    }
    return true;
  }

  async #checkSettled(): Promise<void> {
    const cluster = this.#cluster;
    const { shards } = mapOf(cluster);
    check(!isRecovering(mapOf(cluster)), 'the controller is still suspended');
    check(shards.reduce((sum, { slots }) => sum + countSlots(slots), 0) === SLOT_COUNT, 'some slots have no owner');
    const isClean = (id: number): boolean => cluster.leaderOf(id) !== null && cluster.shard(id).txns.bytes === 0;
    await cluster.until(() => shards.every(({ id }) => isClean(id)), 'transactions to end');
    this.#checkOneOwner();
    for (const { id, slots } of shards)
      check(equalSlots(cluster.shard(id).servedSlots(), slots), `s${id} differs from the map`);
  }

  async #checkFenced(): Promise<void> {
    const cluster = this.#cluster;
    for (const id of this.#lost) await cluster.start(id);
    const isRejected = (id: string) => cluster.node(id).admin.readiness().checks[0]!.detail?.includes('was replaced');
    await cluster.until(() => this.#lost.every(isRejected), 'the lost nodes to be rejected', 5_000);
    for (const id of this.#lost) {
      cluster.kill(id, 'power-cut');
      cluster.isolate(id, this.#survivors);
    }
    for (const id of this.#lost) await cluster.start(id);
    check(this.#lost.every(isRejected), 'a lost node has forgotten its rejection');
    for (const id of this.#lost) cluster.kill(id);
    cluster.heal();
  }

  async #checkRegrowth(): Promise<void> {
    const cluster = this.#cluster;
    for (const id of this.#lost) {
      cluster.wipe(id, 'everything');
      await cluster.start(id);
    }
    const size = Math.min(3, cluster.machines.size);
    const isRestored = (): boolean => {
      const map = mapOf(cluster);
      const isFull = [map.controller, ...map.shards].every(({ members }) => members.length >= size);
      return isFull && map.replacing?.length === 0 && rebuildsOf(map).length === 0;
    };
    await cluster.until(isRestored, 'full replication');
    await cluster.untilHealthy();
    await this.#reshard(this.#survivors[0]!, 1);
    await cluster.untilPlanEnds();
    const { status, reason } = cluster.controller().latestPlan()!;
    check(status === 'done', `the next plan is ${status}: ${reason}`);
    const verification = await verify(cluster, this.#survivors[0]);
    check(
      verification.shards.every(({ differences }) => differences.length === 0),
      'replicas differ',
    );
    await cluster.settle(this.#ledger.transfer());
  }
}
