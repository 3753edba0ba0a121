/**
 * The `disk_rollback` fault: restores a consistent older copy of a node's log, state and identity. The node forgets
 * votes it cast and entries it acknowledged.
 *
 * If a quorum depended on the forgotten data, no protocol can stay safe: that equals losing a majority. So the rollback
 * waits until all peers hold everything the node had persisted, and no forgotten vote can be cast again. All invariants
 * must then keep holding. If the same leader detects the rollback, the replica is rebuilt; under a new leader it
 * must catch up.
 *
 * An old configuration could form a quorum with removed members that lack committed entries. So with membership
 * changes, a copy is only restored if all of the node's groups still have the configuration it was taken under.
 */

import type { ConfState, GroupId, Replica } from '../../../../src/raft/index.ts';
import type { SeededRandom } from '../../../../src/seeded-random.ts';
import type { SimScheduler } from '../../../support/clock.ts';
import type { PersistedState } from '../../../support/durable-log.ts';
import type { NodeCopy, SimNode } from '../../cluster/sim-node.ts';
import type { Trace } from '../../common/trace.ts';

export interface DiskRollbackOptions {
  readonly scheduler: SimScheduler;
  readonly random: SeededRandom;
  readonly nodes: readonly SimNode[];
  readonly trace: Trace;
  /** True if other faults cause membership changes. */
  readonly membersChange: boolean;
  /** Returns the last entry seen committed in the group. */
  readonly committed: (group: GroupId) => { readonly index: number; readonly term: number } | null;
  /** True if the cluster can tolerate damage to this node. */
  readonly allowed: (node: SimNode) => boolean;
  /** Marks the node as this run's only victim of disk loss. */
  readonly claim: (node: SimNode) => void;
  readonly restartWithin: (node: SimNode, limitMs: number) => void;
}

/** The serialized configuration of each group. */
type Configurations = ReadonlyMap<GroupId, string>;

interface Copy {
  readonly disk: NodeCopy;
  /** null in runs without membership changes. */
  readonly configurations: Configurations | null;
}

const POLL_MS = 50;
/** Give up if the rollback is not safe by then, because other faults need the node running. */
const LIMIT_MS = 8_000;
const MAX_AGE_MS = 15_000;
/** Configurations rarely stay unchanged for longer. */
const MAX_AGE_WHILE_MEMBERS_CHANGE_MS = 3_000;

export class DiskRollback {
  readonly #options: DiskRollbackOptions;
  #taken = false;
  #active = true;

  constructor(options: DiskRollbackOptions) {
    this.#options = options;
  }

  /** Copies the node's disk and schedules the rollback. */
  begin(node: SimNode): void {
    const { allowed, random, scheduler, trace } = this.#options;
    // A replica that detects an earlier rollback is rebuilt, which changes the members too.
    const membersChange = this.#options.membersChange || node.diskFault === 'rolled_back';
    if (this.#taken || !allowed(node)) return;
    const configurations = membersChange ? configurationsOf(node) : null;
    // A configuration is changing or unknown.
    if (membersChange && configurations === null) return;
    this.#taken = true;
    trace.add('nemesis', `copying the disk of ${node.id}`);
    const copy = { disk: node.copy(), configurations };
    const ageMs = random.between(500, membersChange ? MAX_AGE_WHILE_MEMBERS_CHANGE_MS : MAX_AGE_MS);
    scheduler.after(ageMs, () => this.#rollBackWhenSafe(node, copy, scheduler.nowMs + LIMIT_MS));
  }

  /** Keeps the node powered off until the rollback is safe or the deadline passes. */
  #rollBackWhenSafe(node: SimNode, copy: Copy, untilMs: number): void {
    const { allowed, claim, random, restartWithin, scheduler, trace } = this.#options;
    if (!this.#active) return;
    node.crash('power-cut');
    const permitted = scheduler.nowMs < untilMs && allowed(node) && hasGroupsOf(node, copy.configurations);
    if (permitted && !this.#isSafe(node, copy.configurations)) {
      scheduler.after(POLL_MS, () => this.#rollBackWhenSafe(node, copy, untilMs));
      return;
    }
    this.#taken = false;
    if (permitted) {
      trace.add('nemesis', `rolling back the disk of ${node.id}`);
      claim(node);
      node.rollBack(copy.disk);
    }
    restartWithin(node, random.pick([5, 500, 5_000]));
  }

  /** True if all peers in each of the node's groups hold what it has persisted and what is committed. */
  #isSafe(node: SimNode, configurations: Configurations | null): boolean {
    for (const [group, persisted] of node.persisted()) {
      const others = this.#options.nodes.filter((other) => other !== node && other.persisted().has(group));
      // The group was retired, so no peer can vote for this node.
      if (others.length === 0) continue;
      if (
        configurations !== null &&
        !others.every((other) => configurationOf(other, group) === configurations.get(group))
      )
        return false;
      const members = others
        .map((other) => other.node?.host.get(group))
        .find((replica) => replica !== undefined)?.members;
      if (members === undefined) return false;
      const voters = others.filter(({ id }) => members.some((member) => member.node === id));
      if (voters.length < members.length - 1) return false;
      // While a peer is still in the node's term, an acknowledgement in flight may yet commit an entry.
      const isOver = voters.every((other) => other.persisted().get(group)!.term > persisted.term);
      if (!voters.every((other) => this.#holdsAll(other, group, persisted, isOver))) return false;
    }
    return true;
  }

  #holdsAll(other: SimNode, group: GroupId, forgotten: PersistedState, isOver: boolean): boolean {
    const replica = other.node?.host.get(group);
    const own = other.persisted().get(group);
    if (replica === undefined || replica.failure !== null || own === undefined) return false;
    const committed = this.#options.committed(group);
    if (committed !== null && !other.holds(group, committed.index, committed.term)) return false;
    if (isOver) return true;
    if (own.term < forgotten.term || (own.term === forgotten.term && !isDecided(replica, own))) return false;
    return other.holds(group, forgotten.last, forgotten.lastTerm);
  }

  end(): void {
    this.#active = false;
  }
}

/** Returns the configuration of the node's replica, or null if it is unknown or changing. */
function configurationOf(node: SimNode, group: GroupId): string | null {
  const replica = node.node?.host.get(group);
  return replica === undefined || replica.failure !== null ? null : textOf(replica.conf);
}

function textOf({ voters, outgoing, learners }: ConfState): string | null {
  if (outgoing.length + learners.length > 0) return null;
  const ids = voters.map(({ id, node }) => `${id} ${node}`);
  return ids.sort().join();
}

/** Returns null unless all of the node's configurations are known, stable and durable. */
function configurationsOf(node: SimNode): Configurations | null {
  const configurations = new Map<GroupId, string>();
  for (const [group, { last }] of node.persisted()) {
    const configuration = configurationOf(node, group);
    if (configuration === null || node.node!.host.get(group)!.confIndex > last) return null;
    configurations.set(group, configuration);
  }
  return configurations;
}

/** True if the node hosts the same groups as when the copy was taken. */
function hasGroupsOf(node: SimNode, configurations: Configurations | null): boolean {
  const groups = node.persisted();
  return (
    configurations === null ||
    (groups.size === configurations.size && [...groups.keys()].every((group) => configurations.has(group)))
  );
}

/** True if the replica will neither vote nor campaign again in its term, so a forgotten vote is harmless. */
const isDecided = (replica: Replica, own: PersistedState): boolean => own.vote !== 0 && replica.role !== 'candidate';
