/**
 * Serves this node's load report and merges the reports of all nodes. The result lists the nodes and shards that did
 * not report, so that missing data is not mistaken for zero load.
 */

import type * as z from 'zod';
import type { GroupId, NodeId, ReplicaHost } from '../../../raft/index.ts';
import {
  CONTROLLER_GROUP,
  isFormed,
  type LoadMeasurement,
  type LoadPort,
  type ShardMap,
  SLOT_COUNT,
} from '../../../shardctrl/index.ts';
import { kvMachineOf } from '../../cluster/replica/state-access.ts';
import { gather } from '../../cluster/rpc/gather.ts';
import type { Rpc } from '../../cluster/rpc/rpc.ts';
import { defineMethod, Method } from '../../cluster/rpc/typed-rpc.ts';
import {
  eachRate,
  eachSize,
  encodeRates,
  encodeSizes,
  type LoadResponse,
  loadRequestSchema,
  loadResponseSchema,
} from './load-codec.ts';
import type { LoadMeter } from './load-meter.ts';

const loadMethod = defineMethod(Method.Load, loadRequestSchema, loadResponseSchema);

type LoadRequest = z.infer<typeof loadRequestSchema>;

interface LoadServiceOptions {
  readonly host: Pick<ReplicaHost, 'groups' | 'get'>;
  readonly rpc: Rpc;
  readonly meter: LoadMeter;
  /** Nodes that are down are not queried. */
  readonly down: (node: NodeId) => boolean;
}

/** All numbers are in requests per second. */
interface KeyLoad {
  readonly key: Buffer;
  readonly rate: number;
  /** Error bound: the sketch's error plus two standard deviations of sampling. */
  readonly error: number;
}

/** The typed arrays are indexed by slot. */
export interface ClusterLoad {
  /** Requests per second. */
  readonly reads: Float64Array;
  readonly writes: Float64Array;
  /** Bytes stored; all 0 unless sizes were requested. */
  readonly bytes: Float64Array;
  /** The most requested keys, hottest first. */
  readonly keys: readonly KeyLoad[];
  /** The keys whose locks requests wait for, most waits first. */
  readonly waits: readonly KeyLoad[];
  readonly silentNodes: readonly NodeId[];
  /** Shards whose leader did not report. */
  readonly silentShards: readonly GroupId[];
}

export class LoadService implements LoadPort {
  readonly #options: LoadServiceOptions;

  constructor(options: LoadServiceOptions) {
    this.#options = options;
    const { rpc } = options;
    rpc.serve(loadMethod, (request) => this.#localReport(request));
  }

  #localReport({ sizes, recent }: LoadRequest): LoadResponse {
    const meter = recent ? this.#options.meter.recent : this.#options.meter;
    const { keys, floor } = meter.keys();
    return {
      rates: encodeRates(meter.slots()),
      leads: this.#ledShards(sizes),
      keys,
      floor,
      waits: meter.keys('waits'),
    };
  }

  #ledShards(sizes: boolean): LoadResponse['leads'] {
    const { host } = this.#options;
    return host.groups().flatMap((shard) => {
      const replica = host.get(shard);
      if (shard === CONTROLLER_GROUP || replica?.isReadyLeader !== true) return [];
      const machine = kvMachineOf(replica);
      const stats = sizes ? machine.slotStats(machine.servedSlots()) : [];
      return [{ shard, term: replica.term, sizes: encodeSizes(stats) }];
    });
  }

  async measure(map: ShardMap, timeoutMs: number): Promise<LoadMeasurement> {
    const { reads, writes, bytes, silentShards } = await this.gather(map, { sizes: true }, timeoutMs);
    return { load: reads.map((rate, slot) => rate + writes[slot]!), bytes, silent: silentShards };
  }

  /** Queries all nodes in parallel, waiting at most `timeoutMs`. */
  async gather(map: ShardMap, request: LoadRequest, timeoutMs: number): Promise<ClusterLoad> {
    const { rpc, down } = this.#options;
    const nodes = map.nodes.map(({ id }) => id);
    const { replies, missing } = await gather(rpc, nodes, loadMethod, request, timeoutMs, down);
    return mergeReports(map, [...replies.values()], missing);
  }
}

function mergeReports(map: ShardMap, reports: readonly LoadResponse[], silentNodes: readonly NodeId[]): ClusterLoad {
  const reads = new Float64Array(SLOT_COUNT);
  const writes = new Float64Array(SLOT_COUNT);
  for (const { rates } of reports) {
    eachRate(rates, (slot, read, written) => {
      reads[slot]! += read;
      writes[slot]! += written;
    });
  }
  const bytes = new Float64Array(SLOT_COUNT);
  const leaders = leadersOf(reports);
  for (const { sizes } of leaders.values()) {
    eachSize(sizes, (slot, stored) => {
      bytes[slot] = stored;
    });
  }
  const silentShards = map.shards
    .filter(isFormed)
    .map(({ id }) => id)
    .filter((id) => !leaders.has(id));
  const waits = mergeKeys(reports.map((report) => report.waits));
  return { reads, writes, bytes, keys: mergeKeys(reports), waits, silentNodes, silentShards };
}

/** If two nodes claim to lead a shard, the higher term wins. */
function leadersOf(reports: readonly LoadResponse[]): ReadonlyMap<GroupId, LoadResponse['leads'][number]> {
  const leaders = new Map<GroupId, LoadResponse['leads'][number]>();
  for (const leading of reports.flatMap(({ leads }) => leads)) {
    const known = leaders.get(leading.shard);
    if (known === undefined || known.term < leading.term) leaders.set(leading.shard, leading);
  }
  return leaders;
}

/** A key missing from a node's report may have up to that node's `floor` there, which adds to its error. */
function mergeKeys(reports: readonly Pick<LoadResponse, 'keys' | 'floor'>[]): KeyLoad[] {
  const sums = new Map<string, { rate: number; excess: number; variance: number }>();
  const floors = reports.reduce((sum, { floor }) => sum + floor, 0);
  for (const { keys, floor } of reports) {
    for (const { key, rate, excess, deviation } of keys) {
      const name = Buffer.from(key).toString('latin1');
      const sum = sums.get(name) ?? { rate: 0, excess: floors, variance: 0 };
      sums.set(name, {
        rate: sum.rate + rate,
        excess: sum.excess + excess - floor,
        variance: sum.variance + deviation ** 2,
      });
    }
  }
  return [...sums]
    .map(([name, { rate, excess, variance }]) => {
      return { key: Buffer.from(name, 'latin1'), rate, error: Math.max(0, excess) + 2 * Math.sqrt(variance) };
    })
    .sort((a, b) => b.rate - a.rate || Buffer.compare(a.key, b.key));
}
