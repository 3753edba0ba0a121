/**
 * The `snapshot_race` fault: delivers a snapshot to a follower whose log already extends beyond it.
 *
 * The follower receives entries but its syncs stall, so the leader compacts past its match index. Its connection then
 * breaks just as the commit index advances, and the leader, whose log loses the retained entries, falls back to a
 * snapshot. After that the follower receives nothing until it has acknowledged its earlier entries, so any that it
 * wrongly discarded are not resent.
 */

import type { Progress, Replica } from '../../../../src/raft/index.ts';
import type { SeededRandom } from '../../../../src/seeded-random.ts';
import type { SimScheduler } from '../../../support/clock.ts';
import type { SimNetwork } from '../../../support/network.ts';
import type { SimNode } from '../../cluster/sim-node.ts';
import type { Trace } from '../../common/trace.ts';
import type { ReplicaView } from '../../invariants/invariant.ts';

export interface SnapshotRaceOptions {
  readonly scheduler: SimScheduler;
  readonly network: SimNetwork;
  readonly nodes: readonly SimNode[];
  readonly random: SeededRandom;
  readonly trace: Trace;
  readonly leaders: () => readonly ReplicaView[];
}

/** How long to wait for the right moment. */
const LIMIT_MS = 6_000;
const FOLLOWER_SYNC_MS = 5_000;
/** Time for the committed rows to reach the engine, and thus the snapshot. */
const ROWS_MS = 50;
/** Long enough for a heartbeat to find the connection gone. */
const SEVERED_MS = 130;
/** Timeouts for the snapshot and for the acknowledgement. */
const STREAM_LIMIT_MS = 1_500;
const ACKNOWLEDGED_LIMIT_MS = 8_000;
/** Interval for polling the follower's progress; shorter than a heartbeat round trip. */
const POLL_MS = 2;

interface Race {
  readonly group: number;
  readonly leader: string;
  readonly follower: string;
}

export class SnapshotRace {
  readonly #options: SnapshotRaceOptions;
  #race: Race | null = null;
  #cut = false;

  constructor(options: SnapshotRaceOptions) {
    this.#options = options;
  }

  begin(): void {
    const { leaders, nodes, random, scheduler, trace } = this.#options;
    if (this.#race !== null) return;
    // Only followers in the replicate state receive entries without acknowledging them.
    const pairs = leaders().flatMap(({ node, group, replica }) =>
      group === 0 || replica.members.length < 3
        ? []
        : replica
            .status()
            .progress.filter(({ state, recentActive }) => state === 'replicate' && recentActive)
            .map(({ id }) => ({ leader: node, group, follower: replica.nodeOf(id)! }))
            .filter(({ leader, follower }) => leader !== follower),
    );
    if (pairs.length === 0) return;
    const { leader, group, follower } = random.pick(pairs);
    const race = { group, leader, follower };
    this.#race = race;
    this.#cut = false;
    const stepMs = random.between(300, 900);
    trace.add(
      'nemesis',
      `snapshot_race: syncs stall on ${follower} and take ${stepMs.toFixed(0)} ms on others except ${leader}`,
    );
    for (const node of nodes) {
      if (node.id === follower) node.setSyncLatency(FOLLOWER_SYNC_MS, FOLLOWER_SYNC_MS / 2);
      else if (node.id !== leader) node.setSyncLatency(stepMs, stepMs / 2);
    }
    scheduler.after(LIMIT_MS, () => {
      if (!this.#cut) this.#finish(race);
    });
  }

  /** Cuts the connection if the follower's match index is compacted and it holds uncommitted entries. */
  committed({ node, group, replica }: ReplicaView): void {
    const race = this.#race;
    if (race === null || this.#cut || group !== race.group || node !== race.leader) return;
    const { firstIndex, commit } = replica.status();
    const seen = progressOf(replica, race.follower);
    const compacted = seen !== undefined && seen.match + 1 < firstIndex;
    if (!compacted || seen.state !== 'replicate' || seen.next <= commit + 1) return;
    this.#cut = true;
    const { network, nodes, scheduler, trace } = this.#options;
    trace.add('nemesis', `snapshot_race: hiding commit ${commit} from ${race.follower}`);
    nodes.find(({ id }) => id === race.leader)!.log!.losesRetained = true;
    network.partition(race.leader, race.follower, true);
    scheduler.after(ROWS_MS, () => {
      network.sever(race.leader, race.follower, SEVERED_MS);
      network.heal();
      const isSendingSnapshot = (): boolean => progressOf(replica, race.follower)?.state === 'snapshot';
      this.#await(race, STREAM_LIMIT_MS, isSendingSnapshot, () =>
        this.#await(
          race,
          STREAM_LIMIT_MS,
          () => !isSendingSnapshot(),
          () => this.#silence(race, replica, commit),
        ),
      );
    });
  }

  /** Blocks messages to the follower once it has the snapshot. */
  #silence(race: Race, replica: Replica, commit: number): void {
    const { network, nodes, trace } = this.#options;
    trace.add('nemesis', `snapshot_race: ${race.follower} has the snapshot; blocking further messages`);
    network.partition(race.leader, race.follower, true);
    for (const node of nodes) node.setSyncLatency(null);
    const acknowledged = (): boolean => (progressOf(replica, race.follower)?.match ?? 0) > commit;
    this.#await(race, ACKNOWLEDGED_LIMIT_MS, acknowledged, () => this.#finish(race));
  }

  /** Calls `then` once the condition holds, or ends the race on timeout. */
  #await(race: Race, limitMs: number, holds: () => boolean, then: () => void): void {
    const { scheduler } = this.#options;
    const untilMs = scheduler.nowMs + limitMs;
    const poll = (): void => {
      if (this.#race !== race) return;
      if (holds()) then();
      else if (scheduler.nowMs >= untilMs) this.#finish(race);
      else scheduler.after(POLL_MS, poll);
    };
    poll();
  }

  #finish(race: Race): void {
    if (this.#race !== race) return;
    this.end();
    if (this.#cut) this.#options.network.heal();
    for (const node of this.#options.nodes) node.setSyncLatency(null);
  }

  end(): void {
    this.#race = null;
    for (const { log } of this.#options.nodes) if (log !== null) log.losesRetained = false;
  }
}

function progressOf(leader: Replica, node: string): Progress | undefined {
  return leader.status().progress.find(({ id }) => leader.nodeOf(id) === node);
}
