/** What this node does for shards, its own and others', beside the requests of clients: moves, members, verification, chores. */

import type { GroupId } from '../../raft/index.js';
import { intersectSlots, type SlotRanges, SlotState } from '../../shardctrl/index.js';
import type { NodeWork } from '../migration/index.js';
import { OwnershipHints } from '../migration/ownership-hints.js';
import { ShardPortAdapter } from '../migration/shard-port-adapter.js';
import { ShardService } from '../migration/shard-service.js';
import { serveMembers } from '../replica/members-service.js';
import { ShardMaintenance } from '../replica/shard-maintenance.js';
import type { KvStateMachine } from '../store/index.js';
import { ScanService } from '../verify/scan-service.js';
import type { NodeContext } from './node-context.js';

export class ShardServices {
  readonly port: ShardPortAdapter;
  readonly scans: ScanService;
  readonly #context: NodeContext;
  readonly #maintenance: ShardMaintenance;

  constructor(context: NodeContext, work: NodeWork, onSlotsChanged: () => void) {
    this.#context = context;
    const { self, clock, host, rpc, maps, shardClient, diskGuard, proposalClockOf, isDown, failed } = context;
    const hints = new OwnershipHints({ rpc, maps, onSlotsChanged });
    const service: ShardService = new ShardService({
      host,
      rpc,
      clock,
      stampOf: proposalClockOf,
      caller: shardClient,
      room: diskGuard,
      work,
      failed,
      slotsChanged: onSlotsChanged,
      epoch: () => maps.epoch,
      arrived: (hint) => hints.broadcast(hint),
      reclaiming: (shard) => this.scans.abortForReclaim(shard),
    });
    this.scans = new ScanService({ clock, host, rpc, yieldToCutovers: () => service.nothingFrozen() });
    this.port = new ShardPortAdapter({
      self,
      clock,
      host,
      rpc,
      maps,
      caller: shardClient,
      room: diskGuard,
      down: isDown,
    });
    this.#maintenance = new ShardMaintenance({
      clock,
      host,
      stampOf: proposalClockOf,
      work,
      failed,
      leaving: (shard) => service.goOnAsHeir(shard),
      undisturbed: () => service.nothingFrozen(),
      firstSlots: (shard, machine) => this.#firstSlots(shard, machine),
    });
    serveMembers({ host, clock, rpc });
  }

  start(): void {
    this.#maintenance.start();
  }

  close(): void {
    this.scans.close();
    this.#maintenance.close();
  }

  async #firstSlots(shard: GroupId, machine: KvStateMachine): Promise<SlotRanges | null> {
    const { maps, controller } = this.#context;
    // What a shard has not taken yet the map still gives it: the controller need not be asked by every shard at every start.
    const entry = maps.shard(shard);
    if (entry === undefined) return null;
    if (intersectSlots(entry.slots, machine.slotsInState(SlotState.None)).length === 0) return [];
    const first = await controller.map(1, 1_000);
    if (first === null || first === 'missing') return null;
    // What is left of a retired shard must never serve again what the shard was once given.
    if (first.retired.includes(shard)) return [];
    return first.map.shards.find(({ id }) => id === shard)?.slots ?? [];
  }
}
