/** What this node does for clients: it answers, or passes on, what they ask of keys, and counts it. */
import type { GroupId } from '../../raft/index.js';
import { slotOfKey } from '../../shardctrl/index.js';
import type { KvService } from '../api/index.js';
import { LoadMeter } from '../load/load-meter.js';
import { ForwardService } from '../routing/forward-service.js';
import { ListService } from '../routing/list-service.js';
import { Router } from '../routing/router.js';
import type { NodeContext, NodeSetup } from './node-context.js';

export interface ClientWorkOptions extends NodeContext, Pick<NodeSetup, 'maxOperations' | 'inflightBytes'> {
  /** How long an attempt that may be repeated is waited for. */
  readonly attemptMs: number;
  /** Members of the shard that are not healthy, in words; empty if all are. */
  readonly away: (shard: GroupId) => string;
}

export class ClientWork {
  readonly meter: LoadMeter;
  readonly router: Router;
  readonly kv: KvService;
  readonly #forwards: ForwardService;

  constructor(options: ClientWorkOptions) {
    const { clock, random, maps } = options;
    this.meter = new LoadMeter(clock, random);
    this.#forwards = new ForwardService({ ...options, load: this.meter });
    this.router = new Router({ ...options, load: this.meter });
    const lists = new ListService(options);
    this.kv = {
      epoch: () => maps.epoch,
      shardOf: (key) => ((maps.map?.shards.length ?? 0) > 1 ? maps.ownerOf(slotOfKey(key)) : null),
      execute: (request, context, done) => this.router.execute(request, context, done),
      list: (request, context) => lists.list(request, context),
    };
  }

  /** Requests that this node has taken, from clients and from other nodes. */
  get taken(): number {
    return this.router.admitted + this.#forwards.received;
  }

  close(): void {
    this.router.close();
    this.meter.close();
  }
}
