/**
 * Disk faults: stalls, full disks, failed syncs, corruption, wipes and rollbacks. Permanent data loss affects at most
 * one node at a time, and none while any group has two members, because no store survives the loss of a majority.
 */

import { keyOfRecord, Table } from '../../../../src/kv/storage/store/format/key-layout.ts';
import type { GroupId } from '../../../../src/raft/index.ts';
import type { SeededRandom } from '../../../../src/seeded-random.ts';
import { groupsOf, rebuildsOf, type ShardMap } from '../../../../src/shardctrl/index.ts';
import type { SimScheduler } from '../../../support/clock.ts';
import { newestMap } from '../../cluster/newest-map.ts';
import type { CorruptionTarget, SimNode } from '../../cluster/sim-node.ts';
import { MIN_MEMBERS } from '../../common/constants.ts';
import type { Trace } from '../../common/trace.ts';
import { DiskReplacement } from './disk-replacement.ts';
import { DiskRollback } from './disk-rollback.ts';

export type DiskFault = 'disk_stall' | 'disk_full' | 'sync_failure' | 'corruption' | 'wipe' | 'disk_rollback';

export interface DiskNemesisOptions {
  readonly scheduler: SimScheduler;
  readonly random: SeededRandom;
  readonly trace: Trace;
  readonly nodes: readonly SimNode[];
  /** Returns the last entry seen committed in the group. */
  readonly committed: (group: GroupId) => { readonly index: number; readonly term: number } | null;
  /** True if other faults cause membership changes. */
  readonly membersChange: boolean;
  /** True if wiped nodes are replaced under their id. */
  readonly replacesDisks: boolean;
  readonly restartWithin: (node: SimNode, limitMs: number) => void;
  /** Makes a client read the key at the node where its value is corrupt. */
  readonly readCorrupt: (node: string, key: string) => void;
}

const isRecord = (row: Buffer): boolean => row[0] === Table.Record;

export class DiskNemesis {
  readonly replacement: DiskReplacement;
  readonly #options: DiskNemesisOptions;
  readonly #random: SeededRandom;
  readonly #rollback: DiskRollback;
  #victim: SimNode | null = null;
  #newestMap: ShardMap | null = null;
  #attempts = 0;
  #corruptions = 0;
  #syncFailures = 0;
  #finished = false;

  constructor(options: DiskNemesisOptions) {
    this.#options = options;
    this.#random = options.random;
    this.replacement = new DiskReplacement({ ...options, random: options.random.fork('replacement') });
    this.#rollback = new DiskRollback({
      ...options,
      random: options.random.fork('old copy'),
      allowed: (node) => this.#mayRollBack(node),
      claim: (node) => {
        this.#victim = node;
      },
    });
  }

  inject(fault: DiskFault, node: SimNode): void {
    switch (fault) {
      case 'disk_stall':
        return this.#stall(node);
      case 'disk_full':
        return this.#fill(node);
      case 'sync_failure':
        return this.#failSync(node);
      case 'corruption':
        return this.#corrupt(node);
      case 'wipe':
        return this.#wipe(node);
      case 'disk_rollback':
        return this.#rollback.begin(this.#victim ?? node);
    }
  }

  end(): void {
    this.#finished = true;
    this.#rollback.end();
  }

  /** Restarts a process that has exited, as a supervisor would. */
  ended(node: SimNode): void {
    this.#options.restartWithin(node, 5_000);
  }

  /** Fails the next sync, and sometimes cuts power later to drop the unwritten data from the page cache. */
  #failSync(node: SimNode): void {
    const { random, restartWithin, scheduler, trace } = this.#options;
    trace.add('nemesis', `the next sync of ${node.id} fails`);
    node.failSync();
    const power = random.fork(`power ${++this.#syncFailures}`);
    if (!power.chance(0.5)) return;
    scheduler.after(power.between(1_000, 9_000), () => {
      if (this.#finished) return;
      node.crash('power-cut');
      restartWithin(node, 3_000);
    });
  }

  /** Slows syncs down, sometimes beyond the election timeout. */
  #stall(node: SimNode): void {
    const maxMs = this.#random.pick([300, 1_500, 4_000]);
    this.#options.trace.add('nemesis', `syncs of ${node.id} take up to ${maxMs} ms`);
    node.setSyncLatency(maxMs);
    this.#options.scheduler.after(this.#random.between(500, 6_000), () => node.setSyncLatency(null));
  }

  #fill(node: SimNode): void {
    const freeBytes = this.#random.int(0, 3_000);
    this.#options.trace.add('nemesis', `the disk of ${node.id} has ${freeBytes} bytes left`);
    // Half the time the free-space check gives no warning, as when another program fills the disk quickly.
    node.limitDisk(freeBytes, freeBytes % 2 === 0);
    // After a longer time the node may give up a replica, and the rest of its group could not do without the victim.
    const limitMs = (this.#victim ?? node) === node ? Number.POSITIVE_INFINITY : 2_500;
    const durationMs = Math.min(this.#random.between(500, 6_000), limitMs);
    this.#options.scheduler.after(durationMs, () => node.limitDisk(Number.POSITIVE_INFINITY));
  }

  /** Returns the newest map seen so far. The nodes that had it may be down by now. */
  #refreshMap(): ShardMap | null {
    const map = newestMap(this.#options.nodes);
    if (map !== null && map.epoch > (this.#newestMap?.epoch ?? 0)) this.#newestMap = map;
    return this.#newestMap;
  }

  /**
   * True if every group can lose a replica on this node and no drain depends on it. The initial size of the groups
   * does not tell: a shard that is created while a node is being replaced may start with two members.
   */
  #isExpendable(node: SimNode): boolean {
    const map = this.#refreshMap();
    if (map === null || (this.#victim ?? node) !== node || !map.nodes.some(({ id }) => id === node.id)) return false;
    const mayGiveUp = (other: SimNode): boolean => other.full || (other.node?.health.shortage.unfit.length ?? 0) > 0;
    if (this.#options.nodes.some((other) => other !== node && mayGiveUp(other))) return false;
    if (rebuildsOf(map).some(({ outOfSpace }) => outOfSpace)) return false;
    const sizes = groupsOf(map).flatMap(([, { members, replicas }]) => [members.length, replicas]);
    return map.draining.length === 0 && Math.min(...sizes) >= MIN_MEMBERS;
  }

  #mayLose(node: SimNode): boolean {
    return this.#isExpendable(node) && (node.diskFault === 'none' || node.diskFault === 'corrupt');
  }

  /** A node may be rolled back repeatedly, since what it has persisted in between is tracked. */
  #mayRollBack(node: SimNode): boolean {
    return this.#isExpendable(node) && (node.diskFault === 'none' || node.diskFault === 'rolled_back');
  }

  /** Selects the node as this run's victim. It must be undamaged, so that any loss can be attributed. */
  #claim(node: SimNode): boolean {
    if (!this.#mayLose(node) || node.diskFault !== 'none') return false;
    this.#victim = node;
    return true;
  }

  #corrupt(node: SimNode): void {
    if (!this.#mayLose(node)) return;
    const lostEnd = this.#random.fork(`lost end ${++this.#attempts}`);
    // After a power cut the end mark may be outdated, and the loss would be a rollback. Only a running node is sure to
    // have a current one.
    if (node.node !== null && lostEnd.chance(0.3)) return this.#loseLogEnd(node, lostEnd);
    let where: CorruptionTarget = this.#random.chance(0.4) ? 'log' : 'row';
    // A running process has its log in memory, so log corruption only shows after a restart.
    if (where === 'log' || this.#random.chance(0.5)) {
      node.crash('kill');
      this.#options.restartWithin(node, 3_000);
    }
    if (where === 'row' && this.#random.fork(`block ${++this.#corruptions}`).chance(0.1)) where = 'block';
    // Values are a small share of all rows, so target them half the time and have a client read them.
    const values = where === 'row' && this.#random.fork(`value ${this.#corruptions}`).chance(0.5);
    const corruption = node.corrupt(this.#random, where, values ? isRecord : undefined);
    if (corruption === null) return;
    const { row, what } = corruption;
    if (row !== null && isRecord(row)) this.#options.readCorrupt(node.id, keyOfRecord(row).toString());
    this.#victim = node;
    this.#options.trace.add(
      'nemesis',
      `${where === 'block' ? 'corrupt block' : 'bit flip'} on the disk of ${node.id}: ${what}`,
    );
  }

  #loseLogEnd(node: SimNode, random: SeededRandom): void {
    const { restartWithin, trace } = this.#options;
    node.crash('kill');
    this.#victim = node;
    trace.add('nemesis', `the log of ${node.id} loses its end: ${node.loseLogEnd(random)}`);
    restartWithin(node, 3_000);
  }

  #wipe(node: SimNode): void {
    if (!this.#claim(node)) return;
    node.crash('power-cut');
    node.wipe();
    this.#options.trace.add('nemesis', `wiping the disk of ${node.id}`);
    const release = (): void => {
      this.#refreshMap();
      this.#victim = null;
    };
    if (this.#options.replacesDisks) this.replacement.begin(node, release);
    this.#options.restartWithin(node, 3_000);
  }
}
