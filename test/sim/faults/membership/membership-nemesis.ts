/**
 * Nodes that come and go while everything else happens: late ones join, members of shards are changed by hand, nodes are
 * drained; and in some seeds nodes stay away for so long that what they held is rebuilt elsewhere, and come back while that
 * goes on, or after it. What the product promises is that all of it comes to an end in the calm, and that nobody notices.
 *
 * Where a disk may be lost for good beside that (`members_harm`), a majority of each group must be left of whatever its members
 * become. So groups have three members at least, of which one at most is lost: nothing is taken from a shard without
 * anything in its place, and of two configurations on the way from one to the other each has its majority. And only the
 * node that has lost its disk is drained: for what leaves another one there might be no place but on a disk that is gone.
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
  /** A node may lose its disk meanwhile. */
  readonly harm: boolean;
  readonly revive: (node: SimNode) => void;
  readonly failed: (what: string) => void;
}

/** What may be answered while a cluster suffers, by a node with an old map, or where it cannot be done. */
const EXPECTED: ReadonlySet<string> = new Set([
  'conflict',
  'no_leader',
  'not_found',
  'outcome_unknown',
  'plan_impossible',
  'unavailable',
]);
const TIMEOUT_MS = 4_000;
/** Ten seconds of silence make a node down; then it is for the setting to say when it has been so for too long. */
const AWAY_MS = [13_000, 35_000] as const;
/** Too short for anybody to call it down. */
const DEAF_MS = [2_000, 7_000] as const;
const REBUILD_AFTER_MS: readonly (number | null)[] = [1_000, 1_000, 1_000, 4_000, null];
/** Of a run: each takes a node off for good. */
const DRAINS_MAX = 2;
/** Of what is asked for, where no node is to join any more. */
const DRAINS = 0.2;
/** In some runs, until there are no more nodes than replicas, and beyond: what is asked for then must be refused (F41). */
const DRAINS_TO_THE_LAST = 0.6;
const GOES_AGAIN = 0.4;
/** In so many runs members are taken out of their shard and put back in while they hear nothing. */
const COMEBACKS = 0.3;
const COMEBACK_PACE_MS = 500;
/** As few as may lose one. */
const MEMBERS_MIN = 3;

export class RosterNemesis {
  readonly #options: RosterNemesisOptions;
  readonly #random: SimRandom;
  /** Of what came later: all else is drawn as it was before. null: nothing is rebuilt in this run. */
  readonly #rebuilds: SimRandom | null;
  readonly #toTheLast: boolean;
  readonly #turns: SimRandom;
  /** Where two go at a time, neither is a place for what the other one holds. null: one after the other. */
  readonly #pairs: SimRandom | null;
  /** null: none in this run. */
  readonly #comebacks: SimRandom | null;
  /** Shards that are about to be retired, and whose members were to change all the same. */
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
      this.#options.trace.add('nemesis', `${late.id} is to join`);
      this.#options.revive(late);
    } else if (this.#drainIsDue()) this.#drain();
    else this.#change();
  }

  #rebuild(random: SimRandom): void {
    const { scheduler, nodes, revive } = this.#options;
    // Only where there is a node more than a shard needs there is a place to rebuild anything.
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
    // One at a time: of the loss of two no shard of three recovers.
    this.#sendAway(random.pick(hosts), random.between(...AWAY_MS));
  }

  /** It wakes up as a member still, but under another replica's id than the one that it has (F24). False: not now. */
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
    trace.add('nemesis', `${node.id} stays away for ${awayMs.toFixed(0)} ms`);
    clock.pause();
    scheduler.after(awayMs, () => clock.resume());
  }

  /** Of this node's loss, for good, each group recovers: it is one of at least three, and nobody waits for it to take anything over. */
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

  /** This shard has removed records. One that has given away its last slot is retired soon after, whatever happens to its members then. */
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
    // Fewer than three only where as many go as come: the loss of one node must not be that of the shard.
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
   * A leader has gone over to another configuration. Whoever is still to catch up in it is to leave the cluster, too: the change has to be
   * given up. That such a node hears nothing meanwhile keeps the change from being done before.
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
    trace.add('nemesis', `asks ${node.id} to ${what}`);
    node.clock?.run(() => {
      void call(admin).then((answer) => {
        trace.add('nemesis', answer.ok ? `begun: ${what}` : `refused: ${answer.error.code}`);
        if (answer.ok) done();
        else if (!EXPECTED.has(answer.error.code)) {
          failed(`to ${what} was refused with ${answer.error.code}: ${answer.error.detail}`);
        }
      });
    });
  }
}
