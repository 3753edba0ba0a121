/** Stalls disks, so that their syncs do not finish. */
import { sleep } from '../support/sleep.ts';
import { drawGroup, owns, whenCanStop } from './aim.ts';
import { underLoad } from './load.ts';
import { type Nemesis, names } from './nemesis.ts';

const KEYS = 4;
/** A wrong acknowledgement comes within milliseconds. */
const HOLD_MS = 1_200;
const WRITE_INTERVAL_MS = 100;

/**
 * Stalls the disks of a majority of a shard's replicas, and writes to the shard. No write that begins during the stall
 * may be acknowledged before its end. A power cut hardly ever shows an acknowledgement that precedes its sync, because
 * the sync follows within a millisecond.
 */
const nemesis = (variant: string, description: string, includesLeader: boolean): Nemesis => ({
  name: `disk-stall:${variant}`,
  description,
  needs: ['small disks', 'ext4 disks'],
  isAimed: true,
  workload: 'plain',
  async inject(context) {
    const { testbed, journal, requests } = context;
    const group = await drawGroup(context);
    if (group === null) return null;
    const { shard, leader, followers } = group;
    const keys = requests.keys.filter((key) => owns(shard, key)).slice(0, KEYS);
    if (keys.length === 0) return null;
    const voters = [leader, ...followers];
    // The others fall one short of a majority, so that a single acknowledgement that comes too early commits a write.
    const victims = (includesLeader ? voters : followers).slice(0, Math.ceil(voters.length / 2));
    for (const id of victims) testbed.disks!.stall(testbed.dataDir(id));
    const beganMs = journal.now();
    let isStalled = true;
    const write = async (key: string, i: number): Promise<void> => {
      await sleep(i * WRITE_INTERVAL_MS);
      if (!isStalled || (await requests.write(testbed.endpointOf(leader), key)) !== shard.id || !isStalled) return;
      journal.violation(
        'syncs',
        `${shard.id} acknowledged a write of ${key}, although the disks of ${names(victims)} could not sync it`,
      );
    };
    const writes = Promise.all(keys.map(write));
    return {
      what: `disks of ${names(victims)} stalled, a majority of ${shard.id}, whose leader is ${leader}`,
      beganMs,
      holdMs: HOLD_MS,
      async heal() {
        isStalled = false;
        for (const id of victims) testbed.disks!.resume(testbed.dataDir(id));
      },
      settle: async () => void (await writes),
    };
  },
});

const ONE: Nemesis = {
  name: 'disk-stall:one',
  description: 'stall the disk of one leader; its shards must serve without it',
  needs: ['small disks', 'ext4 disks'],
  isAimed: true,
  async inject(context) {
    const { testbed, monitor, journal, random } = context;
    await monitor.refresh();
    const victim = monitor.leaderOf(random.pick(monitor.shards).id);
    if (victim === null || !(await whenCanStop(context, victim))) return null;
    const [disks, directory] = [testbed.disks!, testbed.dataDir(victim)];
    await underLoad(context, async () => disks.stall(directory));
    const heal = async (): Promise<void> => disks.resume(directory);
    return { what: `disk of ${victim} stalled`, beganMs: journal.now(), holdMs: HOLD_MS, isTolerated: true, heal };
  },
};

export const DISK_STALLS: readonly Nemesis[] = [
  ONE,
  nemesis('followers', "stall the disks of a shard's followers, which must then acknowledge no write", false),
  nemesis('leader', 'the same with a majority that includes the leader', true),
];
