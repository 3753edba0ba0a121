/**
 * The `membership` fault: joins nodes, changes shard members and drains nodes. In some seeds a node stays down long
 * enough for its replicas to be rebuilt elsewhere, and returns during or after the rebuild. A drained node
 * joins again as a new incarnation when it is restarted.
 *
 * With `membership_disk_loss`, every configuration must survive the permanent loss of one node. Members are then only
 * removed together with a replacement, and only the damaged node is drained, since draining another could leave the
 * damaged one as the only destination.
 */

import type { AdminService, Result } from '../../../../src/kv/node/index.ts';
import type { GroupId } from '../../../../src/raft/index.ts';
import type { SeededRandom } from '../../../../src/seeded-random.ts';
import type { ShardEntry } from '../../../../src/shardctrl/index.ts';
import type { SimScheduler } from '../../../support/clock.ts';
import { newestMap } from '../../cluster/newest-map.ts';
import type { SimNode } from '../../cluster/sim-node.ts';
import { MIN_MEMBERS } from '../../common/constants.ts';
import type { Trace } from '../../common/trace.ts';
import type { ReplicaView } from '../../invariants/invariant.ts';

export interface MembershipNemesisOptions {
  readonly scheduler: SimScheduler;
  readonly nodes: readonly SimNode[];
  readonly random: SeededRandom;
  readonly trace: Trace;
  /** True if a node may lose its disk in this run. */
  readonly losesData: boolean;
  readonly restart: (node: SimNode) => void;
  readonly failed: (what: string) => void;
}

/** Error codes that membership requests may legitimately return during faults. */
const EXPECTED_ERRORS: ReadonlySet<string> = new Set([
  'conflict',
  'no_leader',
  'not_found',
  'outcome_unknown',
  'plan_impossible',
  'unavailable',
]);
const TIMEOUT_MS = 4_000;
/** Longer than the 10 s after which a node is declared down, plus the rebuild delay. */
const LONG_OUTAGE_MS = [13_000, 35_000] as const;
/** Too short for the node to be declared down. */
const SHORT_OUTAGE_MS = [2_000, 7_000] as const;
const REBUILD_AFTER_MS: readonly (number | null)[] = [1_000, 1_000, 1_000, 4_000, null];
/** Per run, since a drained node may never return. */
const MAX_DRAINS = 2;
/** Probability that an action is a drain. */
const DRAIN_PROBABILITY = 0.2;
/** The same in runs that keep draining until too few nodes remain and the request must be rejected. */
const EXHAUSTIVE_DRAIN_PROBABILITY = 0.6;
const LEARNER_DRAIN_PROBABILITY = 0.4;
/** Probability that a drained node is restarted before an action. */
const RETURN_PROBABILITY = 0.5;
/** Share of runs that remove and re-add a member while it is paused. */
const RE_ADD_PROBABILITY = 0.3;
const RE_ADD_INTERVAL_MS = 500;

export class MembershipNemesis {
  readonly #options: MembershipNemesisOptions;
  readonly #random: SeededRandom;
  /** null if this run rebuilds no replicas. */
  readonly #rebuilds: SeededRandom | null;
  readonly #drainsExhaustively: boolean;
  readonly #learnerDrains: SeededRandom;
  readonly #returns: SeededRandom;
  /** Set if this run drains two nodes at once. Neither may then receive the other's replicas. */
  readonly #pairs: SeededRandom | null;
  /** null if this run re-adds no members. */
  readonly #reAdds: SeededRandom | null;
  /** Retiring shards for which a membership change was already requested. */
  readonly #retiring = new Set<GroupId>();
  #drains = 0;
  #rebuildAfterMs: number | null = null;
  #pausedUntilMs = 0;
  #ended = false;

  constructor(options: MembershipNemesisOptions) {
    this.#options = options;
    this.#random = options.random;
    const rebuilds = options.random.fork('rebuilds');
    this.#rebuilds = rebuilds.chance(0.5) ? rebuilds : null;
    this.#drainsExhaustively = options.random.fork('to the last').chance(0.4);
    this.#learnerDrains = options.random.fork('turns');
    this.#returns = options.random.fork('returns');
    const pairs = options.random.fork('pairs');
    this.#pairs = pairs.chance(0.4) ? pairs : null;
    const reAdds = options.random.fork('comebacks');
    this.#reAdds = reAdds.chance(RE_ADD_PROBABILITY) && !options.losesData ? reAdds : null;
  }

  begin(): void {
    for (const node of this.#options.nodes) {
      if (!node.isDrained || !node.up || !this.#returns.chance(RETURN_PROBABILITY)) continue;
      node.crash('kill');
      this.#options.restart(node);
    }
    if (this.#reAdds?.chance(0.5) && this.#reAddMember(this.#reAdds)) return;
    if (this.#rebuilds !== null) this.#rebuild(this.#rebuilds);
    const late = this.#options.nodes.find((node) => !node.started);
    if (late !== undefined && this.#random.chance(0.4)) {
      this.#options.trace.add('nemesis', `starting ${late.id} to join`);
      this.#options.restart(late);
    } else if (this.#drainIsDue()) this.#drain();
    else this.#change();
  }

  #rebuild(random: SeededRandom): void {
    const { scheduler, nodes, restart } = this.#options;
    // A rebuild needs a spare node.
    const late = nodes.find((node) => !node.started);
    if (late !== undefined) return restart(late);
    if (this.#rebuildAfterMs === null || random.chance(0.1)) {
      const rebuildAfterMs = random.pick(REBUILD_AFTER_MS);
      const what = `rebuild after ${rebuildAfterMs} ms`;
      const done = (): void => {
        this.#rebuildAfterMs = rebuildAfterMs;
      };
      this.#request(
        what,
        (admin) =>
          admin.changeSettings({ rebuild_after: rebuildAfterMs === null ? null : `${rebuildAfterMs}ms` }, TIMEOUT_MS),
        done,
        random,
      );
    }
    if (scheduler.nowMs < this.#pausedUntilMs || !random.chance(0.6)) return;
    const shards = newestMap(this.#options.nodes)?.shards ?? [];
    const hosts = nodes.filter(({ id }) => shards.some(({ members }) => members.some((member) => member.node === id)));
    if (hosts.length === 0) return;
    // One at a time, since a shard of three cannot lose two members.
    this.#pause(random.pick(hosts), random.between(...LONG_OUTAGE_MS));
  }

  /** Removes and re-adds a paused member, which resumes with an outdated replica id. Returns false if skipped. */
  #reAddMember(random: SeededRandom): boolean {
    const { nodes, scheduler } = this.#options;
    const shards = newestMap(nodes)?.shards.filter(({ members }) => members.length >= MIN_MEMBERS) ?? [];
    if (shards.length === 0 || scheduler.nowMs < this.#pausedUntilMs) return false;
    const shard = random.pick(shards);
    const { node, replica } = random.pick(shard.members);
    this.#pause(nodes.find(({ id }) => id === node)!, SHORT_OUTAGE_MS[1]);
    const untilMs = this.#pausedUntilMs;
    const step = (): void => {
      const now = newestMap(nodes)?.shards.find(({ id }) => id === shard.id);
      if (now === undefined || this.#ended || scheduler.nowMs >= untilMs) return;
      const member = [...now.members, ...now.joining].find((one) => one.node === node);
      if (member === undefined) this.#requestChange(now, [node], [], random);
      else if (member.replica === replica) this.#requestChange(now, [], [node], random);
      scheduler.after(RE_ADD_INTERVAL_MS, step);
    };
    step();
    return true;
  }

  end(): void {
    this.#ended = true;
  }

  #pause(node: SimNode, pauseMs: number): void {
    const { scheduler, trace } = this.#options;
    const { clock } = node;
    if (clock === null || node.paused || scheduler.nowMs < this.#pausedUntilMs) return;
    this.#pausedUntilMs = scheduler.nowMs + pauseMs;
    trace.add('nemesis', `pausing ${node.id} for ${pauseMs.toFixed(0)} ms`);
    clock.pause();
    scheduler.after(pauseMs, () => clock.resume());
  }

  #drainIsDue(): boolean {
    if (this.#drainsExhaustively) return this.#random.chance(EXHAUSTIVE_DRAIN_PROBABILITY);
    return this.#drains < MAX_DRAINS && this.#random.chance(DRAIN_PROBABILITY);
  }

  #drain(): void {
    const { losesData, nodes } = this.#options;
    const lost = nodes.find((node) => node.diskFault !== 'none');
    if (losesData && lost === undefined) return this.#change();
    this.#drainNode((lost ?? this.#random.pick(nodes)).id);
  }

  #drainNode(id: string): void {
    const done = (): void => {
      this.#drains++;
      if (this.#pairs === null || this.#options.losesData || this.#drains >= MAX_DRAINS) return;
      const others = newestMap(this.#options.nodes)?.nodes.filter((node) => node.id !== id) ?? [];
      if (others.length > 0) this.#drainNode(this.#pairs.pick(others).id);
    };
    // A damaged node is exempt from most checks, which its next incarnation must not be.
    const permanent = this.#options.losesData;
    this.#request(`drain ${id}`, (admin) => admin.removeNode({ id, permanent }, TIMEOUT_MS), done);
  }

  /** Called when a shard releases slots. If it has none left, races a membership change against its retirement. */
  released(group: GroupId): void {
    const shard = newestMap(this.#options.nodes)?.shards.find(({ id }) => id === group);
    if (shard === undefined || shard.slots.length > 0 || this.#retiring.has(group)) return;
    this.#retiring.add(group);
    this.#change(shard);
  }

  #change(given: ShardEntry | null = null): void {
    const map = newestMap(this.#options.nodes);
    if (map === null) return;
    const shard = given ?? this.#random.pick(map.shards);
    const members = shard.members.map((member) => member.node);
    const isLost = (id: string): boolean =>
      this.#options.nodes.some((node) => node.id === id && node.diskFault !== 'none');
    const others = map.nodes.flatMap(({ id }) => (members.includes(id) || isLost(id) ? [] : [id]));
    const add = others.length > 0 && this.#random.chance(0.7) ? [this.#random.pick(others)] : [];
    // Keep three members, so that the shard still tolerates a failure.
    const spare = (members.length > MIN_MEMBERS || given !== null) && !this.#options.losesData;
    const removes = given !== null || this.#random.chance(0.7);
    const remove = (spare || add.length > 0) && removes ? [this.#random.pick(members)] : [];
    if (add.length + remove.length > 0) this.#requestChange(shard, add, remove, this.#random);
  }

  #requestChange(shard: ShardEntry, add: string[], remove: string[], random: SeededRandom): void {
    const what = `change s${shard.id} by +${add} -${remove}`;
    this.#request(
      what,
      (admin) => admin.changeMembers({ id: `s${shard.id}`, add, remove }, TIMEOUT_MS),
      undefined,
      random,
    );
  }

  /**
   * Sometimes drains a learner that was just added, which forces the change to be aborted. The learner is paused so
   * that it cannot catch up first.
   */
  reconfigured({ replica }: ReplicaView): void {
    const { losesData, nodes } = this.#options;
    const joining = nodes.find(({ id }) => replica.conf.learners.some((learner) => learner.node === id));
    if (
      joining === undefined ||
      losesData ||
      this.#drains >= MAX_DRAINS ||
      !this.#learnerDrains.chance(LEARNER_DRAIN_PROBABILITY)
    )
      return;
    this.#pause(joining, this.#learnerDrains.between(...SHORT_OUTAGE_MS));
    this.#drainNode(joining.id);
  }

  #request<T>(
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
      void call(admin).then((result) => {
        trace.add('nemesis', result.ok ? `accepted: ${what}` : `rejected: ${result.error.code}`);
        if (result.ok) done();
        else if (!EXPECTED_ERRORS.has(result.error.code)) {
          failed(`${what} rejected with ${result.error.code}: ${result.error.detail}`);
        }
      });
    });
  }
}
