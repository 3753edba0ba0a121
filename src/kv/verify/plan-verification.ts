/**
 * The verification of a plan: its receipts, page by page, and whether what they prove still holds. Slots must not move
 * meanwhile: then nobody could tell what is on its way from what was left behind.
 */
import type { Clock, GroupId, NodeId } from '../../raft/index.js';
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
} from '../../shardctrl/index.js';
import type { VerifyDifference, VerifyPlanView } from '../api/index.js';
import type { ControllerClient } from '../cluster/controller-client.js';
import type { PlanAudit } from '../cluster/controller-methods.js';
import { delay } from '../rpc/waiting.js';
import type { NodeReport } from './compare-replicas.js';
import { difference, formatNodeList } from './difference.js';

const RECEIPTS_PER_PAGE = 200;
const REQUEST_TIMEOUT_MS = 5_000;
const RETRY_BUDGET_MS = 60_000;
const RETRY_DELAY_MS = 200;

export interface PlanVerificationOptions {
  readonly clock: Clock;
  readonly controller: Pick<ControllerClient, 'audit' | 'auditedReceipts'>;
  readonly remains: (shard: GroupId, members: readonly ShardMember[], timeoutMs: number) => Promise<LeftoverReplicas>;
}

/** A plan that is there and over, while no other one is under way. */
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

  /** All that can be value of a plan has been. */
  get complete(): boolean {
    return this.#result !== null && this.#unchecked.length === 0;
  }

  cancel(): void {
    this.#cancelled = true;
  }

  /** Slots of which nothing must be left in a shard. */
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
    const startedMs = clock.monotonicMs();
    for (;;) {
      const page = await controller.auditedReceipts(
        this.#initial.plan.id,
        first,
        RECEIPTS_PER_PAGE,
        REQUEST_TIMEOUT_MS,
      );
      if (page !== null) return page;
      if (this.#cancelled || clock.monotonicMs() - startedMs >= RETRY_BUDGET_MS) break;
      await delay(clock, RETRY_DELAY_MS);
    }
    this.#unchecked.push(
      `receipts from number ${first} on: the controller did not answer for ${RETRY_BUDGET_MS / 1_000} s`,
    );
    return null;
  }

  /** What was a source and is gone as a whole must be gone from the disks of all that had it. */
  async #checkRetiredShards(): Promise<void> {
    const { plan, map, retired } = this.#initial;
    const sources = new Set(plan.moves.map(({ from }) => from));
    for (const { shard, members } of retired) {
      if (!sources.has(shard) || map.shards.some(({ id }) => id === shard)) continue;
      const { hosting, silent } = await this.#options.remains(shard, members, REQUEST_TIMEOUT_MS);
      if (hosting.length > 0) {
        const detail = `${shardName(shard)} is gone, but ${formatNodeList(hosting)} still ${hosting.length === 1 ? 'has' : 'have'} its data`;
        this.#differences.push(difference({ kind: 'remains', nodes: hosting, detail }));
      }
      const unreachable = silent.filter((node) => this.#isMember(node));
      if (unreachable.length > 0)
        this.#unchecked.push(
          `that the data of ${shardName(shard)} is gone: ${formatNodeList(unreachable)} did not answer`,
        );
    }
  }

  /** A node that has left for good holds nothing that anybody could ask it for. */
  #isMember(node: NodeId): boolean {
    return this.#initial.map.nodes.some(({ id }) => id === node);
  }

  /** What the replicas of a shard have value, against the map and the receipts. */
  checkShard(shard: GroupId, reports: readonly NodeReport[]): void {
    const owned = this.#initial.map.shards.find(({ id }) => id === shard)?.slots ?? NO_SLOTS;
    const reached = this.#result?.highestIndexes.get(shard) ?? 0;
    for (const { node, value } of reports) {
      const name = shardName(shard);
      if (!equalSlots(value.served, owned)) {
        const slots = unionSlots(subtractSlots(value.served, owned), subtractSlots(owned, value.served));
        const detail = `the replica of ${name} on ${node} does not serve what the map gives to ${name}`;
        this.#differences.push(difference({ kind: 'owner', nodes: [node], slots, detail }));
      }
      if (value.index < reached) {
        const detail = `the log of ${name} is at ${value.index} on ${node}, a receipt names index ${reached}`;
        this.#differences.push(difference({ kind: 'receipt', nodes: [node], detail }));
      }
    }
  }

  /** After all: whether slots have begun to move meanwhile. Then what was found of remains and owners means nothing. */
  async confirmNoSlotsMoved(): Promise<boolean> {
    const now = await this.#options.controller.audit(this.#initial.plan.id, RETRY_BUDGET_MS);
    const known = new Set(this.#initial.later.map(({ id }) => id));
    // One with nothing to do moves no slots.
    const started = now?.later.find(({ id, forgotten, moves }) => !known.has(id) && (forgotten || moves.length > 0));
    const reason =
      now === null
        ? 'the controller does not answer, so that a plan may have begun'
        : started === undefined
          ? null
          : `plan ${started.id} has begun`;
    if (reason === null) return true;
    const kept = this.#differences.filter(({ kind }) => kind === 'receipt');
    this.#differences.splice(0, this.#differences.length, ...kept);
    this.#unchecked.push(`where slots are and what was left behind: ${reason}; verify again once no slots move`);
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
