/** Draws a seed's cluster configuration: the numbers of nodes, shards and replicas, and the Raft limits. */

import type { RaftSettings } from '../../../src/raft/index.ts';
import type { SeededRandom } from '../../../src/seeded-random.ts';
import { addressOf } from '../../support/sim-machine.ts';
import type { SimNodeOptions } from '../cluster/sim-node.ts';
import { MAX_CLOCK_DRIFT } from '../common/constants.ts';
import type { Fault } from '../faults/catalog.ts';

const MIB = 1024 * 1024;
/** Share of runs in which several nodes have the same host label. */
const SHARED_HOSTS = 0.15;
const HOSTS = ['h1', 'h2', 'h3'] as const;
const NEED_TWO_SHARDS: readonly Fault[] = ['slot_moves', 'auto_balance', 'txn_messages', 'txn_interruption'];

type Faults = ReadonlySet<Fault>;
type Drawn = 'id' | 'bootstrap' | 'initialMembers' | 'joins' | 'raft' | 'journal' | 'labels' | 'clockRate' | 'syncMs';

export interface ClusterShape {
  /** The initial members, followed by nodes that may join later. */
  readonly nodes: readonly Pick<SimNodeOptions, Drawn>[];
  readonly raft: RaftSettings;
}

/** Do not reorder the draws from the `shape` stream: that would change every seed. */
export function drawShape(seed: SeededRandom, faults: Faults): ClusterShape {
  const random = seed.fork('shape');
  const drawn = random.pick([3, 3, 3, 3, 4, 5]);
  const count = beginsWithTwo(seed, faults) ? 2 : drawn;
  const ids = Array.from({ length: count }, (_, i) => `n${i + 1}`);
  const initialMembers = new Map(ids.map((id) => [id, addressOf(id)]));
  const bootstrap = {
    shards: random.int(NEED_TWO_SHARDS.some((fault) => faults.has(fault)) ? 2 : 1, 3),
    // Sometimes five, and sometimes two, where one failure stops writes but must lose no data.
    replicas: drawReplicas(count, random),
  };
  const raft = drawSettings(seed, random, faults);
  const late = faults.has('membership') ? Array.from({ length: random.int(1, 2) }, (_, i) => `n${count + i + 1}`) : [];
  const sharesHosts = seed.fork('hosts').chance(SHARED_HOSTS);
  const nodes = [...ids, ...late].map((id) => ({
    id,
    bootstrap,
    initialMembers,
    joins: late.includes(id) ? random.shuffle(ids).slice(0, random.int(1, 3)) : null,
    raft,
    // Small enough for a few keys to fill.
    journal: {
      entries: seed.fork(`journal of ${id}`).pick([1, 3, 64]),
      rows: seed.fork(`journals of ${id}`).pick([0, 1, 4, 512]),
    },
    labels: sharesHosts ? { host: seed.fork(`host of ${id}`).pick(HOSTS) } : {},
    clockRate: faults.has('clock_rate') ? random.between(1 - MAX_CLOCK_DRIFT, 1 + MAX_CLOCK_DRIFT) : 1,
    syncMs: faults.has('slow_disk') ? random.between(5, 150) : 2,
  }));
  return { nodes, raft };
}

function drawSettings(seed: SeededRandom, random: SeededRandom, faults: Faults): RaftSettings {
  const racing = faults.has('snapshot_race');
  // Short logs make an isolated leader with pending writes need a snapshot when it returns.
  const shortLogs = faults.has('message_drop') && seed.fork('short logs').chance(0.7);
  return {
    heartbeatMs: 100,
    electionTimeoutMs: 1_000,
    snapshotLogBytes: logBytes(random, faults, shortLogs),
    // With 0, leaders often give up on a follower that is catching up.
    catchUpLogBytes: shortLogs ? 0 : seed.fork('catch-up').pick([0, 20_000, 16 * MIB, 16 * MIB]),
    maxRowSnapshotBytes: seed.fork('files').pick([0, 0, MIB]),
    maxInflightMessages: random.pick(racing ? [16, 256] : [2, 16, 256]),
    maxInflightBytes: random.pick([20_000, MIB]),
    // Tiny for Raft's figure 8: an old entry is replicated without the leader's own.
    maxMessageBytes: random.pick(faults.has('leader_isolation') ? [1, 60, 200, MIB] : [200, 500, 5_000, MIB]),
    // Sometimes small enough to be reached.
    maxUncommittedBytes: seed.fork('limits').chance(0.3) ? seed.fork('limit').pick([50_000, 50_000, 5_000]) : 16 * MIB,
    rowCacheBytes: seed.fork('row cache').pick([2_000, 8_000, 64 * 1024]),
  };
}

/** null means one per node, up to three. */
function drawReplicas(nodes: number, random: SeededRandom): number | null {
  const drawn = nodes === 5 && random.chance(0.5) ? 5 : random.chance(0.05) ? 2 : 3;
  return nodes === 2 ? null : drawn;
}

/** A two-node cluster gains third replicas when nodes join. It cannot survive the loss of a disk. */
function beginsWithTwo(seed: SeededRandom, faults: Faults): boolean {
  return faults.has('membership') && !faults.has('membership_disk_loss') && seed.fork('two').chance(0.3);
}

/** Draws the log compaction threshold. It is small in half of the runs, so that snapshots are sent. */
function logBytes(random: SeededRandom, faults: Faults, shortLogs: boolean): number {
  // A snapshot race needs the log to be compacted while a follower is only a second behind.
  if (faults.has('snapshot_race')) return random.int(100, 500);
  const small = random.chance(0.5);
  if (shortLogs) return random.int(300, 1_500);
  return small ? random.int(2_000, 20_000) : 16 * MIB;
}
