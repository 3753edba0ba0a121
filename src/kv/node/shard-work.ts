/** What this node does for shards, its own and others', beside the requests of clients: moves, members, verification, chores. */

import type { GroupId, NodeId } from '../../raft/index.js';
import { intersectSlots, type SlotRanges, SlotState } from '../../shardctrl/index.js';
import type { ControllerClient } from '../cluster/controller-client.js';
import type { NodeWork } from '../migration/index.js';
import { SlotNews } from '../migration/ownership-hints.js';
import { ShardPortAdapter } from '../migration/shard-port-adapter.js';
import { ShardService } from '../migration/shard-service.js';
import { serveMembers } from '../replica/members-service.js';
import { ShardClient } from '../replica/shard-client.js';
import { ShardMaintenance } from '../replica/shard-maintenance.js';
import type { KvStateMachine } from '../store/index.js';
import { ViewService } from '../verify/view-service.js';
import type { NodeContext } from './node-context.js';

export interface ShardWorkOptions extends NodeContext {
  readonly controller: ControllerClient;
  readonly work: NodeWork;
  /** What waits for slots may go on. */
  readonly wake: () => void;
  /** The node has been silent for so long that nobody should wait for it. */
  readonly down: (node: NodeId) => boolean;
}

export class ShardWork {
  readonly #options: ShardWorkOptions;
  readonly #service: ShardService;
  #keeper: ShardMaintenance | null = null;
  readonly caller: ShardClient;
  readonly views: ViewService;
  /** For the controller's driver. */
  readonly port: ShardPortAdapter;

  constructor(options: ShardWorkOptions) {
    this.#options = options;
    const { maps, wake } = options;
    this.caller = new ShardClient(options);
    const news = new SlotNews(options);
    this.views = new ViewService({ ...options, undisturbed: () => this.#service.nothingFrozen() });
    this.#service = new ShardService({
      ...options,
      caller: this.caller,
      slotsChanged: wake,
      epoch: () => maps.epoch,
      arrived: (arrived) => news.tell(arrived),
      reclaiming: (shard) => this.views.giveWay(shard),
    });
    this.port = new ShardPortAdapter({ ...options, caller: this.caller });
    serveMembers(options);
  }

  /** Begins with the chores of shards that are led here. */
  keep(): void {
    this.#keeper = new ShardMaintenance({
      ...this.#options,
      leaving: (shard) => this.#service.goOnAsHeir(shard),
      undisturbed: () => this.#service.nothingFrozen(),
      firstSlots: (shard, machine) => this.#firstSlots(shard, machine),
    });
  }

  close(): void {
    this.views.close();
    this.#keeper?.close();
  }

  async #firstSlots(shard: GroupId, machine: KvStateMachine): Promise<SlotRanges | null> {
    const { maps, controller } = this.#options;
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
