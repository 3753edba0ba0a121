/**
 * Verifies a finished plan: its receipts, the current slot owners, and that the sources hold no moved data. The last
 * two checks require that no slots move meanwhile, since data in transit looks like leftover data.
 */
import type { Clock, GroupId, NodeId } from '../../../raft/index.ts';
import {
  type AuditResult,
  equalSlots,
  type LeftoverReplicas,
  NO_SLOTS,
  ReceiptAudit,
  type ShardMember,
  type SlotRanges,
  shardName,
  subtractSlots,
  unionSlots,
} from '../../../shardctrl/index.ts';
import type { VerifyDifference, VerifyPlanView } from '../../api/index.ts';
import type { ControllerClient } from '../../cluster/map/controller-client.ts';
import type { PlanAudit } from '../../cluster/map/controller-methods.ts';
import { Deadline } from '../../cluster/rpc/deadline.ts';
import type { NodeReport } from './compare-replicas.ts';
import { difference, formatNodeList } from './difference.ts';

const RECEIPTS_PER_PAGE = 200;
const REQUEST_TIMEOUT_MS = 5_000;
const RETRY_BUDGET_MS = 60_000;
const RETRY_DELAY_MS = 200;

export interface PlanVerificationOptions {
  readonly clock: Clock;
  readonly controller: Pick<ControllerClient, 'audit' | 'auditedReceipts'>;
  readonly leftoverReplicas: (
    shard: GroupId,
    members: readonly ShardMember[],
    timeoutMs: number,
  ) => Promise<LeftoverReplicas>;
}

/** An audit of a finished plan, taken while no plan was running. */
export type AuditedPlan = PlanAudit & {
  readonly plan: NonNullable<PlanAudit['plan']>;
  readonly map: NonNullable<PlanAudit['map']>;
};

export class PlanVerification {
  readonly #options: PlanVerificationOptions;
  readonly #initial: AuditedPlan;
  readonly #audit: ReceiptAudit;
  readonly #differences: VerifyDifference[] = [];
  readonly #unchecked: string[] = [];
  #result: AuditResult | null = null;
  #cancelled = false;

  constructor(initial: AuditedPlan, options: PlanVerificationOptions) {
    this.#initial = initial;
    this.#options = options;
    this.#audit = new ReceiptAudit(initial.plan);
  }

  get differences(): readonly VerifyDifference[] {
    return this.#differences;
  }

  /** True if every check could be performed. */
  get complete(): boolean {
    return this.#result !== null && this.#unchecked.length === 0;
  }

  cancel(): void {
    this.#cancelled = true;
  }

  /** Slots for which the shard must hold no data. Available after `readReceipts`. */
  slotsMovedFrom(shard: GroupId): SlotRanges {
    return this.#result?.vacatedSlots.get(shard) ?? NO_SLOTS;
  }

  async readReceipts(): Promise<void> {
    const { plan, map, later } = this.#initial;
    while (this.#audit.checked < plan.receipts && !this.#cancelled) {
      const page = await this.#fetchPage(this.#audit.checked + 1);
      if (page === null) return;
      for (const receipt of page) this.#audit.add(receipt);
      if (page.length === 0) break;
    }
    if (this.#cancelled) return;
    this.#result = this.#audit.finish(map, later);
    for (const { slots, detail } of this.#result.faults) {
      this.#differences.push(difference({ kind: 'receipt', nodes: [], slots, detail }));
    }
    this.#unchecked.push(...this.#result.unchecked);
    await this.#checkRetiredShards();
  }

  async #fetchPage(first: number) {
    const { clock, controller } = this.#options;
    const deadline = new Deadline(clock, RETRY_BUDGET_MS, () => this.#cancelled);
    do {
      const page = await controller.auditedReceipts(
        this.#initial.plan.id,
        first,
        RECEIPTS_PER_PAGE,
        REQUEST_TIMEOUT_MS,
      );
      if (page !== null) return page;
    } while (await deadline.wait(RETRY_DELAY_MS));
    this.#unchecked.push(
      `receipts from number ${first} on: the controller did not respond for ${RETRY_BUDGET_MS / 1_000} s`,
    );
    return null;
  }

  /** Checks that the former members of each retired source shard have deleted their replicas. */
  async #checkRetiredShards(): Promise<void> {
    const { plan, map, retired } = this.#initial;
    const sources = new Set(plan.moves.map(({ from }) => from));
    for (const { shard, members } of retired) {
      if (!sources.has(shard) || map.shards.some(({ id }) => id === shard)) continue;
      const { hosting, silent } = await this.#options.leftoverReplicas(shard, members, REQUEST_TIMEOUT_MS);
      if (hosting.length > 0) {
        const detail = `${shardName(shard)} is retired, but its data is still on ${formatNodeList(hosting)}`;
        this.#differences.push(difference({ kind: 'remains', nodes: hosting, detail }));
      }
      const unreachable = silent.filter((node) => this.#isMember(node));
      if (unreachable.length > 0)
        this.#unchecked.push(`deletion of ${shardName(shard)}: ${formatNodeList(unreachable)} did not respond`);
    }
  }

  #isMember(node: NodeId): boolean {
    return this.#initial.map.nodes.some(({ id }) => id === node);
  }

  /** Checks the replicas' reports against the map and the receipts. */
  checkShard(shard: GroupId, reports: readonly NodeReport[]): void {
    const owned = this.#initial.map.shards.find(({ id }) => id === shard)?.slots ?? NO_SLOTS;
    const reached = this.#result?.highestIndexes.get(shard) ?? 0;
    for (const { node, value: report } of reports) {
      const name = shardName(shard);
      if (!equalSlots(report.served, owned)) {
        const slots = unionSlots(subtractSlots(report.served, owned), subtractSlots(owned, report.served));
        const detail = `the replica of ${name} on ${node} serves different slots than the map assigns to it`;
        this.#differences.push(difference({ kind: 'owner', nodes: [node], slots, detail }));
      }
      if (report.index < reached) {
        const detail = `the log of ${name} on ${node} is at index ${report.index}, but a receipt refers to ${reached}`;
        this.#differences.push(difference({ kind: 'receipt', nodes: [node], detail }));
      }
    }
  }

  /** Call last. If slots may have moved meanwhile, discards the ownership and leftover findings and returns false. */
  async confirmNoSlotsMoved(): Promise<boolean> {
    const now = await this.#options.controller.audit(this.#initial.plan.id, RETRY_BUDGET_MS);
    const known = new Set(this.#initial.later.map(({ id }) => id));
    // An empty plan moves no slots.
    const started = now?.later.find(({ id, pruned, moves }) => !known.has(id) && (pruned || moves.length > 0));
    const reason =
      now === null
        ? 'the controller did not respond, so a plan may have started'
        : started === undefined
          ? null
          : `plan ${started.id} has started`;
    if (reason === null) return true;
    const kept = this.#differences.filter(({ kind }) => kind === 'receipt');
    this.#differences.splice(0, this.#differences.length, ...kept);
    this.#unchecked.push(`slot ownership and leftover data: ${reason}; verify again when no plan is running`);
    return false;
  }

  view(): VerifyPlanView {
    const { id, status, receipts } = this.#initial.plan;
    return {
      id,
      state: status,
      receipts,
      checked: this.#audit.checked,
      keys: this.#audit.keys,
      bytes: this.#audit.bytes,
      differences: this.#differences,
      unchecked: this.#unchecked,
    };
  }
}
