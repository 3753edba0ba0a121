/**
 * Coordinates the verification of one shard: prepares its members, has the leader append a checkpoint, waits for each
 * member to scan its state at that index, and compares the reports.
 *
 * No step needs a rollback: an idle scan releases itself, and an unexpected checkpoint is a no-op. Leader changes do
 * not matter either, because a committed checkpoint has the same index on every replica.
 */
import type { Clock, GroupId, NodeId } from '../../../raft/index.ts';
import { firstSlots, ShardUnavailable, type SlotRanges, shardName, unionSlots } from '../../../shardctrl/index.ts';
import type { VerifyDifference, VerifyReplicaView, VerifyShardView } from '../../api/index.ts';
import { delay } from '../../cluster/rpc/waiting.ts';
import type { CheckpointReport, RecordListing } from '../../storage/store/index.ts';
import {
  compareListings,
  compareReports,
  compareSlots,
  findingsOf,
  type NodeReport,
  type NodeValue,
} from './compare-replicas.ts';
import { difference } from './difference.ts';
import type { ScanRequest, ScanResponse } from './scan-schemas.ts';

const REQUEST_TIMEOUT_MS = 2_000;
/** How long to wait for an unresponsive member before proposing the checkpoint without it. */
const PREPARE_TIMEOUT_MS = 5_000;
const CHECKPOINT_TIMEOUT_MS = 15_000;
/** A member that makes no progress for this long is reported as `unanswered`. */
const STALL_TIMEOUT_MS = 60_000;
const KEEP_ALIVE_INTERVAL_MS = 5_000;
const MIN_POLL_MS = 50;
const MAX_POLL_MS = 1_000;
/** The delay between polls is this share of the time waited, so it lengthens a verification by at most that share. */
const POLL_SHARE = 0.1;
/** Limits on the detailed inspection of differences. */
const MAX_INSPECTED_BLOCKS = 8;
const MAX_LISTED_SLOTS = 16;
const NO_RESPONSE = 'no response';

export interface ShardTask {
  readonly shard: GroupId;
  readonly nodes: readonly NodeId[];
  readonly checkpointId: string;
  /** Whether to scan every record. */
  readonly records: boolean;
  /** Slots for which the shard must hold no data. */
  readonly gone: SlotRanges;
  readonly bytesPerS: number;
  readonly giveUpMs: number;
  /** A scheduled verification is cancelled if a member is busy, and does not look for the keys that differ. */
  readonly scheduled?: boolean;
}

export interface ShardVerificationOptions {
  readonly clock: Clock;
  /** Resolves to null if the node does not respond. */
  readonly send: (node: NodeId, request: ScanRequest, timeoutMs: number) => Promise<ScanResponse | null>;
  /** Resolves to the checkpoint's log index. Rejects with `ShardUnavailable`. */
  readonly proposeCheckpoint: (shard: GroupId, checkpointId: string, timeoutMs: number) => Promise<number>;
  readonly isDown: (node: NodeId) => boolean;
}

interface Member {
  readonly node: NodeId;
  state: VerifyReplicaView['state'];
  detail: string | null;
  prepared: boolean;
  report: CheckpointReport | null;
  keys: number | null;
  bytes: number | null;
  read: number;
  /** Serialized. A change counts as progress. */
  lastResponse: string;
  lastProgressMs: number;
}

export class ShardVerification {
  readonly task: ShardTask;
  readonly #options: ShardVerificationOptions;
  readonly #members: readonly Member[];
  #state: VerifyShardView['state'] = 'waiting';
  #index: number | null = null;
  #differences: readonly VerifyDifference[] = [];
  #cancelled = false;
  #lastKeepAliveMs = 0;

  constructor(task: ShardTask, options: ShardVerificationOptions) {
    this.task = task;
    this.#options = options;
    const nowMs = options.clock.monotonicMs();
    this.#members = task.nodes.map(
      (node): Member => ({
        node,
        state: 'waiting',
        detail: null,
        prepared: false,
        report: null,
        keys: null,
        bytes: null,
        read: 0,
        lastResponse: '',
        lastProgressMs: nowMs,
      }),
    );
  }

  get differences(): readonly VerifyDifference[] {
    return this.#differences;
  }

  /** True if all members were compared. */
  get complete(): boolean {
    return this.#state === 'done' && this.#members.every(({ state }) => state === 'read');
  }

  get reports(): readonly NodeReport[] {
    return this.#members.flatMap(({ node, report }) => (report === null ? [] : [{ node, value: report }]));
  }

  get cancelled(): boolean {
    return this.#cancelled;
  }

  cancel(): void {
    this.#cancelled = true;
  }

  discardDifferences(kind: VerifyDifference['kind']): void {
    this.#differences = this.#differences.filter((found) => found.kind !== kind);
  }

  async run(): Promise<void> {
    this.#state = 'preparing';
    for (const member of this.#members) member.lastProgressMs = this.#nowMs;
    try {
      await this.#prepareAll();
      if (!this.#cancelled && (await this.#proposeCheckpoint())) {
        this.#state = 'reading';
        await this.#awaitScans();
        this.#state = 'comparing';
        if (!this.#cancelled) await this.#compare();
      }
    } finally {
      this.#state = 'done';
      await Promise.all(
        this.#members.map(({ node }) => this.#send(node, { op: 'release', token: this.task.checkpointId })),
      );
    }
  }

  get #nowMs(): number {
    return this.#options.clock.monotonicMs();
  }

  #send(node: NodeId, request: ScanRequest): Promise<ScanResponse | null> {
    return this.#options.send(node, request, REQUEST_TIMEOUT_MS);
  }

  get #pending(): readonly Member[] {
    return this.#members.filter(({ state }) => state === 'waiting' || state === 'reading');
  }

  /** Registers the checkpoint with each member. Unresponsive members get another chance in `#awaitScans`. */
  async #prepareAll(): Promise<void> {
    const startedMs = this.#nowMs;
    await this.#poll(async (member) => {
      await this.#prepare(member);
      const waited = this.#options.isDown(member.node) || this.#nowMs - startedMs >= PREPARE_TIMEOUT_MS;
      return member.prepared || (member.lastResponse === NO_RESPONSE && waited);
    });
  }

  async #prepare(member: Member): Promise<void> {
    const { shard, checkpointId, records, gone, bytesPerS, giveUpMs, scheduled = false } = this.task;
    const response = await this.#send(member.node, {
      op: 'prepare',
      token: checkpointId,
      shard,
      records,
      gone,
      bytesPerS,
      giveUpMs,
      scheduled,
    });
    this.#recordResponse(member, response);
    if (response?.kind === 'ready') {
      member.prepared = true;
      member.detail = null;
    }
  }

  async #proposeCheckpoint(): Promise<boolean> {
    if (!this.#members.some(({ prepared }) => prepared)) return false;
    try {
      this.#index = await this.#options.proposeCheckpoint(
        this.task.shard,
        this.task.checkpointId,
        CHECKPOINT_TIMEOUT_MS,
      );
      for (const member of this.#pending) member.lastProgressMs = this.#nowMs;
      return true;
    } catch (error) {
      if (!(error instanceof ShardUnavailable)) throw error;
      const reason = `${shardName(this.task.shard)} has no leader to commit the checkpoint: ${error.message}`;
      for (const member of this.#pending) this.#finish(member, 'unanswered', reason);
      return false;
    }
  }

  /** Polls until each member has finished, failed or stalled. */
  #awaitScans(): Promise<void> {
    return this.#poll(async (member) => {
      const response = await this.#send(member.node, { op: 'look', token: this.task.checkpointId, index: this.#index });
      // The member missed the prepare step or has restarted. It may not have applied the checkpoint yet.
      if (response?.kind === 'unknown') await this.#prepare(member);
      else this.#recordResponse(member, response);
      return false;
    });
  }

  /** Calls `step` for each pending member, with backoff, until it returns true or the member is no longer pending. */
  async #poll(step: (member: Member) => Promise<boolean>): Promise<void> {
    const finished = new Set<Member>();
    const remaining = () => (this.#cancelled ? [] : this.#pending.filter((member) => !finished.has(member)));
    const startedMs = this.#nowMs;
    while (remaining().length > 0) {
      await Promise.all([
        ...remaining().map(async (member) => {
          if (await step(member)) finished.add(member);
          else this.#checkProgress(member);
        }),
        this.#keepAlive(),
      ]);
      if (remaining().length === 0) return;
      const delayMs = Math.max(MIN_POLL_MS, POLL_SHARE * (this.#nowMs - startedMs));
      await delay(this.#options.clock, Math.min(delayMs, MAX_POLL_MS));
    }
  }

  /** Keeps members that are waiting for the others from releasing their scan as idle. */
  async #keepAlive(): Promise<void> {
    if (this.#nowMs - this.#lastKeepAliveMs < KEEP_ALIVE_INTERVAL_MS) return;
    this.#lastKeepAliveMs = this.#nowMs;
    const waiting = this.#members.filter(
      ({ prepared, state }) => prepared && (state === 'waiting' || state === 'read'),
    );
    await Promise.all(waiting.map(({ node }) => this.#send(node, { op: 'keep', token: this.task.checkpointId })));
  }

  #recordResponse(member: Member, response: ScanResponse | null): void {
    const serialized = response === null ? NO_RESPONSE : JSON.stringify(response.kind === 'read' ? 'read' : response);
    if (serialized !== member.lastResponse && response !== null) member.lastProgressMs = this.#nowMs;
    member.lastResponse = serialized;
    switch (response?.kind) {
      case 'busy':
        if (this.task.scheduled) this.cancel();
        member.detail = `${member.node} is busy with another verification: ${response.by}`;
        break;
      case 'waiting':
        member.detail = `applied index is ${response.applied}`;
        break;
      case 'reading':
        member.state = 'reading';
        member.detail = null;
        Object.assign(member, { keys: response.keys, bytes: response.bytes, read: response.read });
        break;
      case 'read':
        Object.assign(member, {
          keys: response.keys,
          bytes: response.bytes,
          read: response.bytes,
          report: response.report,
        });
        this.#finish(member, 'read', null);
        break;
      case 'failed':
        this.#finish(member, 'failed', response.detail);
        break;
    }
  }

  #checkProgress(member: Member): void {
    if (member.state !== 'waiting' && member.state !== 'reading') return;
    if (this.#options.isDown(member.node)) return this.#finish(member, 'unanswered', `${member.node} is down`);
    if (this.#nowMs - member.lastProgressMs < STALL_TIMEOUT_MS) return;
    const detail = member.detail === null ? '' : `: ${member.detail}`;
    const waited = `for ${STALL_TIMEOUT_MS / 1_000} s`;
    const reason =
      member.lastResponse === NO_RESPONSE
        ? `${member.node} has not responded ${waited}`
        : `${member.node} has made no progress ${waited}${detail}${this.#checkpointSuffix()}`;
    this.#finish(member, 'unanswered', reason);
  }

  #checkpointSuffix(): string {
    return this.#index === null ? '' : `, the checkpoint is at ${this.#index}`;
  }

  #finish(member: Member, state: 'read' | 'unanswered' | 'failed', detail: string | null): void {
    member.state = state;
    member.detail = detail;
  }

  async #compare(): Promise<void> {
    this.#excludeLaterCheckpoints();
    const reports = this.reports;
    const { differences, blocks } = compareReports(reports);
    let found = [...reports.flatMap(findingsOf), ...differences];
    this.#differences = found;
    const { differences: bySlot, slots } = await this.#compareBlocks(blocks.slice(0, MAX_INSPECTED_BLOCKS));
    found = [...found, ...bySlot];
    if (blocks.length > MAX_INSPECTED_BLOCKS) found.push(this.#moreBlocks(blocks.length));
    this.#differences = found;
    if (!this.task.records || this.task.scheduled) return;
    const suspect = reports.reduce((all, { value }) => unionSlots(all, value.odd), slots);
    this.#differences = [...found, ...(await this.#compareKeys(firstSlots(suspect, MAX_LISTED_SLOTS)))];
  }

  /** A retry can append the checkpoint twice. A member that saw only the second has scanned a different state. */
  #excludeLaterCheckpoints(): void {
    const indexes = this.reports.map(({ value }) => value.index);
    const first = Math.min(...indexes);
    for (const member of this.#members) {
      if (member.report === null || member.report.index === first) continue;
      member.report = null;
      this.#finish(member, 'unanswered', 'missed the checkpoint and scanned a later state');
    }
    if (indexes.length > 0) this.#index = first;
  }

  #moreBlocks(count: number): VerifyDifference {
    const nodes = this.reports.map(({ node }) => node);
    const detail = `replicas differ in ${count} of 64 slot blocks; inspected the first ${MAX_INSPECTED_BLOCKS}`;
    return difference({ kind: 'more', nodes, detail });
  }

  async #compareBlocks(blocks: readonly number[]) {
    let slots: SlotRanges = [];
    const differences: VerifyDifference[] = [];
    for (const block of blocks) {
      const stats = await this.#collect({ op: 'slots', token: this.task.checkpointId, block }, (response) =>
        response.kind === 'slots' ? response.slots : null,
      );
      const compared = compareSlots(block, stats);
      differences.push(...compared.differences);
      slots = unionSlots(slots, compared.slots);
    }
    return { differences, slots };
  }

  /** Sends the request to every member that has reported, and returns the usable responses. */
  async #collect<T>(
    request: ScanRequest,
    read: (response: ScanResponse) => T | null,
  ): Promise<readonly NodeValue<T>[]> {
    const values = await Promise.all(
      this.reports.map(async ({ node }): Promise<readonly NodeValue<T>[]> => {
        const response = await this.#send(node, request);
        const value = response === null ? null : read(response);
        return value === null ? [] : [{ node, value }];
      }),
    );
    return values.flat();
  }

  /** Scans the records again to identify the differing keys in `slots`. */
  async #compareKeys(slots: SlotRanges): Promise<readonly VerifyDifference[]> {
    if (slots.length === 0) return [];
    const listed = new Map<NodeId, RecordListing | null>();
    const startedMs = this.#nowMs;
    while (!this.#cancelled && this.#nowMs - startedMs < this.task.giveUpMs) {
      const remaining = this.reports.filter(({ node }) => !listed.has(node));
      if (remaining.length === 0) break;
      await Promise.all(remaining.map(async ({ node }) => this.#list(node, slots, listed)));
      await delay(this.#options.clock, MAX_POLL_MS / 4);
    }
    return compareListings([...listed].flatMap(([node, value]) => (value === null ? [] : [{ node, value }])));
  }

  async #list(node: NodeId, slots: SlotRanges, listed: Map<NodeId, RecordListing | null>): Promise<void> {
    const response = await this.#send(node, { op: 'list', token: this.task.checkpointId, slots: [...slots] });
    if (response?.kind === 'listed') listed.set(node, response.listing);
    else if (response?.kind === 'listing') return;
    else if (response !== null || this.#options.isDown(node)) listed.set(node, null);
  }

  view(): VerifyShardView {
    return {
      id: shardName(this.task.shard),
      scope: this.task.records ? 'records' : 'slots',
      state: this.#state,
      index: this.#index,
      replicas: this.#members.map(replicaView),
      differences: this.#differences,
    };
  }
}

function replicaView({ node, state, detail, report, keys, bytes, read }: Member): VerifyReplicaView {
  const { index = null, stateHash = null } = report ?? {};
  return { node, state, detail, index, state_hash: stateHash, keys, bytes, read_bytes: read };
}
