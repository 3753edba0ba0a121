/**
 * One verification run: checks a plan's receipts if requested, then the shards. Shards with no node in common run in
 * parallel. The controller carries out any repair and stores each shard's result. The rest of a run's state is kept
 * only in the coordinating node's memory.
 */

import type { GroupId, NodeId } from '../../../raft/index.ts';
import type { ShardMap } from '../../../shardctrl/index.ts';
import type { VerifyRepair, VerifyRequest, VerifySummary, VerifyView } from '../../api/index.ts';
import type { NodeReport } from './compare-replicas.ts';
import { type AuditedPlan, PlanVerification, type PlanVerificationOptions } from './plan-verification.ts';
import { type ShardResult, shardResult } from './shard-result.ts';
import { type ShardTask, ShardVerification, type ShardVerificationOptions } from './shard-verification.ts';

const MIB = 1024 * 1024;

interface VerifyRunOptions extends ShardVerificationOptions, PlanVerificationOptions {
  readonly repair: (shard: GroupId, reports: readonly NodeReport[]) => Promise<VerifyRepair>;
  readonly record: (result: ShardResult) => Promise<void>;
}

interface VerifySpec {
  readonly id: string;
  readonly request: VerifyRequest;
  readonly map: ShardMap;
  /** Shards whose records are scanned. */
  readonly shards: readonly GroupId[];
  readonly plan: AuditedPlan | null;
}

export class VerifyRun {
  readonly #spec: VerifySpec;
  readonly #options: VerifyRunOptions;
  readonly #plan: PlanVerification | null;
  #shards: readonly ShardVerification[] = [];
  readonly #repairs = new Map<ShardVerification, VerifyRepair>();
  #state: VerifyView['state'] = 'running';
  #reason: string | null = null;
  readonly #startedMs: number;
  #endedMs: number | null = null;

  constructor(spec: VerifySpec, options: VerifyRunOptions) {
    this.#spec = spec;
    this.#options = options;
    this.#startedMs = options.clock.wallMs();
    this.#plan = spec.plan === null ? null : new PlanVerification(spec.plan, options);
    this.#shards = this.#tasks().map((task) => new ShardVerification(task, options));
  }

  get id(): string {
    return this.#spec.id;
  }

  get finished(): boolean {
    return this.#state !== 'running';
  }

  /** Never rejects. */
  async run(): Promise<void> {
    try {
      await this.#execute();
      if (this.#spec.request.repair === true) await this.#repair();
      if (!this.finished) await Promise.all(this.#results().map(this.#options.record));
      if (this.#state === 'running') this.#state = 'done';
    } catch (error) {
      this.#state = 'failed';
      this.#reason = error instanceof Error ? error.message : String(error);
    }
    this.#endedMs = this.#options.clock.wallMs();
  }

  async #execute(): Promise<void> {
    const plan = this.#plan;
    if (plan !== null) {
      await plan.readReceipts();
      // Recreate the tasks, now that the receipts show which slots have left each shard.
      this.#shards = this.#tasks().map((task) => new ShardVerification(task, this.#options));
    }
    await this.#verifyShards();
    if (plan === null || this.finished) return;
    for (const { task, reports } of this.#shards) plan.checkShard(task.shard, reports);
    if (!(await plan.confirmNoSlotsMoved())) for (const shard of this.#shards) shard.discardDifferences('remains');
  }

  async #repair(): Promise<void> {
    for (const shard of this.#shards) {
      if (this.finished || shard.differences.length === 0) continue;
      this.#repairs.set(shard, await this.#options.repair(shard.task.shard, shard.reports));
    }
  }

  /** The results to record. Incomplete ones are left out, because the request's own limits may be their cause. */
  #results(): ShardResult[] {
    return this.#shards.flatMap((shard) => {
      const entry = this.#spec.map.shards.find(({ id }) => id === shard.task.shard)!;
      const result = shardResult(entry, shard, this.#repairs.get(shard));
      return result.difference !== null || (shard.task.records && shard.complete) ? [result] : [];
    });
  }

  /** Verifying a plan involves every shard, to check that each slot has exactly one owner. */
  #tasks(): readonly ShardTask[] {
    const { id, request, map, shards, plan } = this.#spec;
    return map.shards
      .filter((shard) => plan !== null || shards.includes(shard.id))
      .map((shard) => ({
        shard: shard.id,
        nodes: shard.members.map(({ node }) => node),
        checkpointId: `${id}/s${shard.id}`,
        records: shards.includes(shard.id),
        gone: this.#plan?.slotsMovedFrom(shard.id) ?? [],
        bytesPerS: request.mib_per_s * MIB,
        giveUpMs: request.give_up_ms,
      }));
  }

  async #verifyShards(): Promise<void> {
    const waiting = [...this.#shards];
    const busy = new Set<NodeId>();
    const running = new Set<Promise<void>>();
    while (!this.finished) {
      const next = waiting.find(({ task }) => !task.nodes.some((node) => busy.has(node)));
      if (next !== undefined) {
        waiting.splice(waiting.indexOf(next), 1);
        const { nodes } = next.task;
        for (const node of nodes) busy.add(node);
        const work: Promise<void> = next.run().finally(() => {
          for (const node of nodes) busy.delete(node);
          running.delete(work);
        });
        running.add(work);
      } else if (running.size === 0) return;
      else await Promise.race(running);
    }
    await Promise.allSettled(running);
  }

  /** Has no effect on a finished run. */
  cancel(): void {
    if (this.finished) return;
    this.#state = 'cancelled';
    this.#plan?.cancel();
    for (const shard of this.#shards) shard.cancel();
  }

  get #result(): VerifyView['result'] {
    if (this.#state === 'running') return null;
    const differ =
      this.#shards.some(({ differences }) => differences.length > 0) || (this.#plan?.differences.length ?? 0) > 0;
    if (differ) return 'differences';
    const complete = this.#shards.every((shard) => shard.complete) && this.#plan?.complete !== false;
    return complete && this.#state === 'done' ? 'clean' : 'incomplete';
  }

  get summary(): VerifySummary {
    const started = new Date(this.#startedMs).toISOString();
    return { id: this.id, state: this.#state, result: this.#result, started };
  }

  view(): VerifyView {
    return {
      ...this.summary,
      ...(this.#reason === null ? {} : { reason: this.#reason }),
      ended: this.#endedMs === null ? null : new Date(this.#endedMs).toISOString(),
      mib_per_s: this.#spec.request.mib_per_s,
      shards: this.#shards.map((shard) => {
        const repair = this.#repairs.get(shard);
        return repair === undefined ? shard.view() : { ...shard.view(), repair };
      }),
      plan: this.#plan?.view() ?? null,
    };
  }
}
