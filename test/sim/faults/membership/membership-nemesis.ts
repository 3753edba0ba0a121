/**
 * The `membership` fault: joins nodes, changes shard members and drains nodes. In some seeds a node stays down long
 * enough for its replicas to be rebuilt elsewhere, and returns during or after the rebuild.
 *
 * With `membership_disk_loss`, every configuration must survive the permanent loss of one node. Members are then only
 * removed together with a replacement, and only the damaged node is drained, since draining another could leave the
 * damaged one as the only destination.
 */
import type { AdminService, Result } from '../../../../src/kv/node/index.js';
import type { GroupId } from '../../../../src/raft/index.js';
import { groupsOf, type ShardEntry } from '../../../../src/shardctrl/index.js';
import type { SimScheduler } from '../../../support/clock.js';
import type { SimRandom } from '../../../support/random.js';
import { newestMap } from '../../cluster/newest-map.js';
import type { SimNode } from '../../cluster/sim-node.js';
import type { Trace } from '../../common/trace.js';
import type { ReplicaView } from '../../invariants/invariant.js';

export interface RosterNemesisOptions {
  readonly scheduler: SimScheduler;
  readonly nodes: readonly SimNode[];
  readonly random: SimRandom;
  readonly trace: Trace;
  /** True if a node may lose its disk in this run. */
  readonly harm: boolean;
  readonly revive: (node: SimNode) => void;
  readonly failed: (what: string) => void;
}

/** Error codes that membership requests may legitimately return during faults. */
const EXPECTED: ReadonlySet<string> = new Set([
  'conflict',
  'no_leader',
  'not_found',
  'outcome_unknown',
  'plan_impossible',
  'unavailable',
]);
const TIMEOUT_MS = 4_000;
/** Longer than the 10 s after which a node is declared down, plus the rebuild delay. */
const AWAY_MS = [13_000, 35_000] as const;
/** Too short for the node to be declared down. */
const DEAF_MS = [2_000, 7_000] as const;
const REBUILD_AFTER_MS: readonly (number | null)[] = [1_000, 1_000, 1_000, 4_000, null];
/** Per run, since each drain removes a node permanently. */
const DRAINS_MAX = 2;
/** Probability that an action is a drain. */
const DRAINS = 0.2;
/** The same in runs that keep draining until too few nodes remain and the request must be rejected. */
const DRAINS_TO_THE_LAST = 0.6;
const GOES_AGAIN = 0.4;
/** Share of runs that remove and re-add a member while it is paused. */
const COMEBACKS = 0.3;
const COMEBACK_PACE_MS = 500;
/** The smallest group that tolerates a failure. */
const MEMBERS_MIN = 3;

export class RosterNemesis {
  readonly #options: RosterNemesisOptions;
  readonly #random: SimRandom;
  /** null if this run rebuilds no replicas. */
  readonly #rebuilds: SimRandom | null;
  readonly #toTheLast: boolean;
  readonly #turns: SimRandom;
  /** Set if this run drains two nodes at once. Neither may then receive the other's replicas. */
  readonly #pairs: SimRandom | null;
  /** null if this run re-adds no members. */
  readonly #comebacks: SimRandom | null;
  /** Retiring shards for which a membership change was already requested. */
  readonly #dying = new Set<GroupId>();
  #drains = 0;
  #rebuildAfterMs: number | null = null;
  #awayUntilMs = 0;
  #calm = false;

  constructor(options: RosterNemesisOptions) {
    this.#options = options;
    this.#random = options.random;
    const rebuilds = options.random.fork('rebuilds');
    this.#rebuilds = rebuilds.chance(0.5) ? rebuilds : null;
    this.#toTheLast = options.random.fork('to the last').chance(0.4);
    this.#turns = options.random.fork('turns');
    const pairs = options.random.fork('pairs');
    this.#pairs = pairs.chance(0.4) ? pairs : null;
    const comebacks = options.random.fork('comebacks');
    this.#comebacks = comebacks.chance(COMEBACKS) && !options.harm ? comebacks : null;
  }

  begin(): void {
    if (this.#comebacks?.chance(0.5) && this.#comeback(this.#comebacks)) return;
    if (this.#rebuilds !== null) this.#rebuild(this.#rebuilds);
    const late = this.#options.nodes.find((node) => !node.started);
    if (late !== undefined && this.#random.chance(0.4)) {
      this.#options.trace.add('nemesis', `starting ${late.id} to join`);
      this.#options.revive(late);
    } else if (this.#drainIsDue()) this.#drain();
    else this.#change();
  }

  #rebuild(random: SimRandom): void {
    const { scheduler, nodes, revive } = this.#options;
    // A rebuild needs a spare node.
    const late = nodes.find((node) => !node.started);
    if (late !== undefined) return revive(late);
    if (this.#rebuildAfterMs === null || random.chance(0.1)) {
      const rebuildAfterMs = random.pick(REBUILD_AFTER_MS);
      const what = `rebuild after ${rebuildAfterMs} ms`;
      const done = (): void => {
        this.#rebuildAfterMs = rebuildAfterMs;
      };
      this.#ask(
        what,
        (admin) =>
          admin.changeSettings({ rebuild_after: rebuildAfterMs === null ? null : `${rebuildAfterMs}ms` }, TIMEOUT_MS),
        done,
        random,
      );
    }
    if (scheduler.nowMs < this.#awayUntilMs || !random.chance(0.6)) return;
    const shards = newestMap(this.#options.nodes)?.shards ?? [];
    const hosts = nodes.filter(({ id }) => shards.some(({ members }) => members.some((member) => member.node === id)));
    if (hosts.length === 0) return;
    // One at a time, since a shard of three cannot lose two members.
    this.#sendAway(random.pick(hosts), random.between(...AWAY_MS));
  }

  /** Removes and re-adds a paused member, which resumes with an outdated replica id. Returns false if skipped. */
  #comeback(random: SimRandom): boolean {
    const { nodes, scheduler } = this.#options;
    const shards = newestMap(nodes)?.shards.filter(({ members }) => members.length >= MEMBERS_MIN) ?? [];
    if (shards.length === 0 || scheduler.nowMs < this.#awayUntilMs) return false;
    const shard = random.pick(shards);
    const { node, replica } = random.pick(shard.members);
    this.#sendAway(nodes.find(({ id }) => id === node)!, DEAF_MS[1]);
    const untilMs = this.#awayUntilMs;
    const step = (): void => {
      const now = newestMap(nodes)?.shards.find(({ id }) => id === shard.id);
      if (now === undefined || this.#calm || scheduler.nowMs >= untilMs) return;
      const member = [...now.members, ...now.joining].find((one) => one.node === node);
      if (member === undefined) this.#askForChange(now, [node], [], random);
      else if (member.replica === replica) this.#askForChange(now, [], [node], random);
      scheduler.after(COMEBACK_PACE_MS, step);
    };
    step();
    return true;
  }

  end(): void {
    this.#calm = true;
  }

  #sendAway(node: SimNode, awayMs: number): void {
    const { scheduler, trace } = this.#options;
    const { clock } = node;
    if (clock === null || node.paused || scheduler.nowMs < this.#awayUntilMs) return;
    this.#awayUntilMs = scheduler.nowMs + awayMs;
    trace.add('nemesis', `pausing ${node.id} for ${awayMs.toFixed(0)} ms`);
    clock.pause();
    scheduler.after(awayMs, () => clock.resume());
  }

  /** True if every group can tolerate losing this node: all have three members or more, and no drain depends on it. */
  mayLose(node: SimNode): boolean {
    const map = newestMap(this.#options.nodes);
    if (!this.#options.harm || map === null || !map.nodes.some(({ id }) => id === node.id)) return false;
    return map.draining.length === 0 && groupsOf(map).every(([, { members }]) => members.length >= MEMBERS_MIN);
  }

  #drainIsDue(): boolean {
    if (this.#toTheLast) return this.#random.chance(DRAINS_TO_THE_LAST);
    return this.#drains < DRAINS_MAX && this.#random.chance(DRAINS);
  }

  #drain(): void {
    const { harm, nodes } = this.#options;
    const lost = nodes.find((node) => node.harm !== 'none');
    if (harm && lost === undefined) return this.#change();
    this.#drainNode((lost ?? this.#random.pick(nodes)).id);
  }

  #drainNode(id: string): void {
    const done = (): void => {
      this.#drains++;
      if (this.#pairs === null || this.#options.harm || this.#drains >= DRAINS_MAX) return;
      const others = newestMap(this.#options.nodes)?.nodes.filter((node) => node.id !== id) ?? [];
      if (others.length > 0) this.#drainNode(this.#pairs.pick(others).id);
    };
    this.#ask(`drain ${id}`, (admin) => admin.removeNode({ id }, TIMEOUT_MS), done);
  }

  /** Called when a shard purges records. If it has no slots left, races a membership change against its retirement. */
  purged(group: GroupId): void {
    const shard = newestMap(this.#options.nodes)?.shards.find(({ id }) => id === group);
    if (shard === undefined || shard.slots.length > 0 || this.#dying.has(group)) return;
    this.#dying.add(group);
    this.#change(shard);
  }

  #change(given: ShardEntry | null = null): void {
    const map = newestMap(this.#options.nodes);
    if (map === null) return;
    const shard = given ?? this.#random.pick(map.shards);
    const members = shard.members.map((member) => member.node);
    const isLost = (id: string): boolean => this.#options.nodes.some((node) => node.id === id && node.harm !== 'none');
    const others = map.nodes.flatMap(({ id }) => (members.includes(id) || isLost(id) ? [] : [id]));
    const add = others.length > 0 && this.#random.chance(0.7) ? [this.#random.pick(others)] : [];
    // Keep three members, so that the shard still tolerates a failure.
    const spare = (members.length > MEMBERS_MIN || given !== null) && !this.#options.harm;
    const goes = given !== null || this.#random.chance(0.7);
    const remove = (spare || add.length > 0) && goes ? [this.#random.pick(members)] : [];
    if (add.length + remove.length > 0) this.#askForChange(shard, add, remove, this.#random);
  }

  #askForChange(shard: ShardEntry, add: string[], remove: string[], random: SimRandom): void {
    const what = `change s${shard.id} by +${add} -${remove}`;
    this.#ask(what, (admin) => admin.changeMembers({ id: `s${shard.id}`, add, remove }, TIMEOUT_MS), undefined, random);
  }

  /**
   * Sometimes drains a learner that was just added, which forces the change to be aborted. The learner is paused so
   * that it cannot catch up first.
   */
  reconfigured({ replica }: ReplicaView): void {
    const { harm, nodes } = this.#options;
    const newcomer = nodes.find(({ id }) => replica.conf.learners.some((learner) => learner.node === id));
    if (newcomer === undefined || harm || this.#drains >= DRAINS_MAX || !this.#turns.chance(GOES_AGAIN)) return;
    this.#sendAway(newcomer, this.#turns.between(...DEAF_MS));
    this.#drainNode(newcomer.id);
  }

  #ask<T>(
    what: string,
    call: (admin: AdminService) => Promise<Result<T>>,
    done: () => void = () => {},
    random = this.#random,
  ): void {
    const { nodes, trace, failed } = this.#options;
    const node = random.pick(nodes);
    const admin = node.node?.admin;
    if (admin === undefined) return;
    trace.add('nemesis', `request to ${node.id}: ${what}`);
    node.clock?.run(() => {
      void call(admin).then((answer) => {
        trace.add('nemesis', answer.ok ? `accepted: ${what}` : `rejected: ${answer.error.code}`);
        if (answer.ok) done();
        else if (!EXPECTED.has(answer.error.code)) {
          failed(`${what} rejected with ${answer.error.code}: ${answer.error.detail}`);
        }
      });
    });
  }
}
