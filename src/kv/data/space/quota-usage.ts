/** Tells this node how much of each quota is used, by polling the leaders of all shards. Idle while there are no quotas. */
import * as z from 'zod';
import { every, type GroupId, type Timer } from '../../../raft/index.ts';
import { NO_QUOTAS, type Quota } from '../../../shardctrl/index.ts';
import { PrefixIndex } from '../../api/data/prefix-index.ts';
import type { Components } from '../../cluster/components.ts';
import { slots } from '../../cluster/replica/shard-methods.ts';
import { kvMachineOf, shardReplicas } from '../../cluster/replica/state-access.ts';
import { gather } from '../../cluster/rpc/gather.ts';
import { defineMethod, Method } from '../../cluster/rpc/typed-rpc.ts';
import { QuotaLedger, type ShardCount } from './quota-ledger.ts';

const POLL_MS = 500;
/** A slow node delays the counts of all others by this much. */
const TIMEOUT_MS = 1_000;

const count = z.object({
  prefix: z.string(),
  bytes: z.number(),
  isComplete: z.boolean(),
  writtenBytes: z.number(),
  startedMs: z.number(),
});
const report = z.object({
  /** The shards that the node leads. */
  shards: z.array(z.object({ shard: z.number(), applied: z.number(), slots, counts: z.array(count) })),
  /** The node's own results, for a node that has started while some shard cannot be counted. */
  used: z.array(z.tuple([z.string(), z.number()])),
});
const reportMethod = defineMethod(Method.Quotas, z.object({ kind: z.literal('report') }), report);
const pollMethod = defineMethod(Method.Quotas, z.object({ kind: z.literal('poll') }), z.null());

export interface QuotaState extends Quota {
  readonly prefixBytes: number;
  readonly ledger: QuotaLedger;
}

type Options = Components<'clock' | 'host' | 'rpc' | 'maps' | 'liveness' | 'failed'>;

export class QuotaUsage {
  /** Sorted by prefix. */
  quotas: readonly QuotaState[] = [];
  /** Null without quotas. */
  index: PrefixIndex<QuotaState> | null = null;
  readonly #options: Options;
  #source = NO_QUOTAS;
  #timer: Timer | null = null;
  #polling: Promise<void> | null = null;
  #closed = false;

  constructor(options: Options) {
    this.#options = options;
    options.rpc.serve(reportMethod, () => this.#report());
    options.rpc.serve(pollMethod, () => this.refresh().then(() => null));
    options.maps.onChange(() => this.#follow());
    this.#follow();
  }

  close(): void {
    this.#closed = true;
    this.#timer?.cancel();
  }

  /** Resolves once the results include what was written before the call, on the shards whose leaders respond. */
  async refresh(): Promise<void> {
    await this.#polling;
    await this.#poll();
  }

  /** Makes all healthy nodes refresh their results. */
  async refreshEverywhere(timeoutMs: number): Promise<void> {
    const { rpc, liveness } = this.#options;
    await gather(rpc, this.#nodes(), pollMethod, { kind: 'poll' }, timeoutMs, (peer) => !liveness.isHealthy(peer));
  }

  #nodes(): string[] {
    return this.#options.maps.map?.nodes.map(({ id }) => id) ?? [];
  }

  #follow(): void {
    const { maps, clock, failed } = this.#options;
    if (maps.quotas === this.#source || this.#closed) return;
    this.#source = maps.quotas;
    const ledgers = new Map(this.quotas.map(({ prefix, ledger }) => [prefix, ledger]));
    this.quotas = maps.quotas.map((quota) => ({
      ...quota,
      prefixBytes: Buffer.byteLength(quota.prefix),
      ledger: ledgers.get(quota.prefix) ?? new QuotaLedger(),
    }));
    if (this.quotas.length === 0) {
      this.#timer?.cancel();
      [this.index, this.#timer] = [null, null];
      return;
    }
    this.index = new PrefixIndex(this.quotas.map((quota) => [Buffer.from(quota.prefix), quota]));
    this.#timer ??= every(clock, POLL_MS, () => void this.#poll().catch(failed));
  }

  #poll(): Promise<void> {
    if (this.index === null) return Promise.resolve();
    this.#polling ??= this.#collect().finally(() => {
      this.#polling = null;
    });
    return this.#polling;
  }

  async #collect(): Promise<void> {
    const { rpc, liveness } = this.#options;
    const isDown = (peer: string): boolean => !liveness.responds(peer);
    const { replies } = await gather(rpc, this.#nodes(), reportMethod, { kind: 'report' }, TIMEOUT_MS, isDown);
    const reports = [...replies].flatMap(([node, { shards }]) => shards.map((shard) => ({ ...shard, node })));
    // A leader that has been replaced may not know it yet. The report with the highest index comes last, and wins.
    const byShard = new Map<GroupId, (typeof reports)[number]>(
      reports.sort((a, b) => a.applied - b.applied).map((each) => [each.shard, each]),
    );
    const byPrefix = new Map<string, ShardCount[]>();
    for (const { shard, node, slots, counts } of byShard.values())
      for (const each of counts) byPrefix.getOrInsert(each.prefix, []).push({ ...each, shard, node, slots });
    const known = new Map([...replies.values()].flatMap(({ used }) => used));
    for (const { prefix, ledger } of this.quotas) ledger.update(byPrefix.get(prefix) ?? [], known.get(prefix));
  }

  #report(): z.infer<typeof report> {
    const { host, maps } = this.#options;
    const leaders = shardReplicas(host).filter(({ isReadyLeader, group }) => isReadyLeader && maps.isActive(group));
    return {
      shards: leaders.map((replica) => {
        const machine = kvMachineOf(replica);
        const served = machine.servedSlots();
        return {
          shard: replica.group,
          applied: replica.applied,
          slots: served,
          counts: machine.quotaCounts.counts(served),
        };
      }),
      used: this.quotas.flatMap(({ prefix, ledger }) =>
        ledger.isCounted ? [[prefix, ledger.usedBytes] as [string, number]] : [],
      ),
    };
  }
}
