/** What a seed makes of a cluster before anything happens to it: how many nodes, shards and replicas, and with which limits. */
import type { RaftSettings } from '../../../src/raft/index.js';
import type { SimRandom } from '../../support/random.js';
import { addressOf, type SimNodeOptions } from '../cluster/sim-node.js';
import type { Fault } from '../faults/catalog.js';

const MIB = 1024 * 1024;
/** In so many runs some nodes stand on the same host. */
const SHARED_HOSTS = 0.15;
const HOSTS = ['h1', 'h2', 'h3'] as const;
/** So much of the time a clock may be fast or slow. */
export const CLOCK_RATE_OFF = 0.05;

type Faults = ReadonlySet<Fault>;
type Drawn = 'id' | 'bootstrap' | 'founders' | 'joins' | 'raft' | 'journal' | 'labels' | 'clockRate' | 'syncMs';

export interface ClusterShape {
  /** The founders, and then those who may join. */
  readonly nodes: readonly Pick<SimNodeOptions, Drawn>[];
  readonly raft: RaftSettings;
  /** Of each shard, at first. */
  readonly replicas: number;
}

/** `seed` is only forked. The order of what is drawn from the fork `shape` decides what every known seed plays. */
export function drawShape(seed: SimRandom, faults: Faults): ClusterShape {
  const random = seed.fork('shape');
  const drawn = random.pick([3, 3, 3, 3, 4, 5]);
  const count = beginsWithTwo(seed, faults) ? 2 : drawn;
  const ids = Array.from({ length: count }, (_, i) => `n${i + 1}`);
  const founders = new Map(ids.map((id) => [id, addressOf(id)]));
  const bootstrap = {
    // One has nowhere to move slots to.
    shards: random.int(faults.has('shuttle') || faults.has('auto_balance') ? 2 : 1, 3),
    // Five where it can be; and groups of two, which lose writes as soon as one node is away, but nothing else.
    replicas: drawReplicas(count, random),
  };
  const raft = drawSettings(seed, random, faults);
  const late = faults.has('members') ? Array.from({ length: random.int(1, 2) }, (_, i) => `n${count + i + 1}`) : [];
  const sharesHosts = seed.fork('hosts').chance(SHARED_HOSTS);
  const nodes = [...ids, ...late].map((id) => ({
    id,
    bootstrap,
    founders,
    joins: late.includes(id) ? random.shuffle(ids).slice(0, random.int(1, 3)) : null,
    raft,
    // Of sizes that few keys reach, too.
    journal: {
      entries: seed.fork(`journal of ${id}`).pick([1, 3, 64]),
      rows: seed.fork(`journals of ${id}`).pick([0, 1, 4, 512]),
    },
    labels: sharesHosts ? { host: seed.fork(`host of ${id}`).pick(HOSTS) } : {},
    clockRate: faults.has('clock_rate') ? random.between(1 - CLOCK_RATE_OFF, 1 + CLOCK_RATE_OFF) : 1,
    syncMs: faults.has('slow_disk') ? random.between(5, 150) : 2,
  }));
  return { nodes, raft, replicas: bootstrap.replicas ?? Math.min(3, count) };
}

function drawSettings(seed: SimRandom, random: SimRandom, faults: Faults): RaftSettings {
  const racing = faults.has('snapshot_race');
  // A leader that is cut off with writes under way is to miss entries that are gone when it is back.
  const forgetful = faults.has('muffle') && seed.fork('short logs').chance(0.7);
  return {
    heartbeatMs: 100,
    electionTimeoutMs: 1_000,
    snapshotLogBytes: logBytes(random, faults, forgetful),
    // Nothing in some: then a follower may need one snapshot after the other while there are writes.
    catchUpLogBytes: forgetful ? 0 : seed.fork('catch-up').pick([0, 20_000, 16 * MIB, 16 * MIB]),
    maxInflightMessages: random.pick(racing ? [16, 256] : [2, 16, 256]),
    maxInflightBytes: random.pick([20_000, MIB]),
    // Tiny for figure 8: an old entry gets through, and the leader's own does not.
    maxMessageBytes: random.pick(faults.has('coup') ? [1, 60, 200, MIB] : [200, 500, 5_000, MIB]),
    // Small in some, so that it is ever reached. From a stream of its own: what was drawn before it was there stays.
    maxUncommittedBytes: seed.fork('limits').chance(0.3) ? seed.fork('limit').pick([50_000, 50_000, 5_000]) : 16 * MIB,
    rowCacheBytes: 64 * 1024,
  };
}

/** null: as many as there are nodes, up to three. */
function drawReplicas(nodes: number, random: SimRandom): number | null {
  const drawn = nodes === 5 && random.chance(0.5) ? 5 : random.chance(0.05) ? 2 : 3;
  return nodes === 2 ? null : drawn;
}

/** Such a cluster grows when others join it, and each of its shards has a third member then. None of its disks may be lost. */
function beginsWithTwo(seed: SimRandom, faults: Faults): boolean {
  return faults.has('members') && !faults.has('members_harm') && seed.fork('two').chance(0.3);
}

/** From when on logs are compacted. Small in half of the runs, so that snapshots are sent. */
function logBytes(random: SimRandom, faults: Faults, forgetful: boolean): number {
  // Tiny for a snapshot race: a log goes on while a follower is a second behind.
  if (faults.has('snapshot_race')) return random.int(100, 500);
  const small = random.chance(0.5);
  if (forgetful) return random.int(300, 1_500);
  return small ? random.int(2_000, 20_000) : 16 * MIB;
}
