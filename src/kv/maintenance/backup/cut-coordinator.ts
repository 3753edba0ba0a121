/**
 * Pins all shards as of one instant, and relays requests to the pinned views. It keeps no state, so any node can serve
 * any request of a backup. See docs/design/backup.md.
 */

import type { GroupId, NodeId } from '../../../raft/index.ts';
import {
  activeLevel,
  committedRestore,
  formatSlots,
  isFormed,
  type ShardEntry,
  ShardUnavailable,
  shardName,
} from '../../../shardctrl/index.ts';
import { encodeFrame } from '../../api/format/page-frame.ts';
import type { BackupCut } from '../../api/index.ts';
import { fail, ok, type Result } from '../../api/result.ts';
import { idGenerator } from '../../client/system-ports.ts';
import type { Components } from '../../cluster/components.ts';
import { shardMethods } from '../../cluster/replica/shard-methods.ts';
import { Deadline } from '../../cluster/rpc/deadline.ts';
import type { RequestOf } from '../../cluster/rpc/typed-rpc.ts';
import type { HistoryClient } from '../../data/watch/history-client.ts';
import { decodeChanges } from '../../storage/store/index.ts';
import { assignParts, isSelfContained, type Part, positionsOf } from './assign-parts.ts';
import { backupMethods, type Sample } from './backup-methods.ts';

const STEP_MS = 2_000;
const UNFORMED_PROBE_MS = 500;
const MIN_BACKOFF_MS = 100;
const HISTORY_PAGE = { maxBytes: 256 * 1024, waitMs: 200 };

type CutCoordinatorOptions = Components<
  'clock' | 'random' | 'clusterClock' | 'rpc' | 'maps' | 'shardClient' | 'controller' | 'throttle'
> & { readonly history: HistoryClient };

/** Ends one attempt at a cut. */
class CutFailed extends Error {}

export class CutCoordinator {
  readonly #options: CutCoordinatorOptions;

  constructor(options: CutCoordinatorOptions) {
    this.#options = options;
  }

  /**
   * Retries until the timeout or cancellation, then fails with `unavailable`. Requires a shard map.
   * @param isIdle makes the first attempt without a pause, which succeeds if no shard happens to write meanwhile
   */
  async cut(
    maxPauseMs: number,
    timeoutMs: number,
    isCancelled?: () => boolean,
    isIdle = false,
  ): Promise<Result<BackupCut>> {
    const { clock, random } = this.#options;
    const deadline = new Deadline(clock, timeoutMs, isCancelled);
    // Writes run for at least as long as a failed attempt may have paused them.
    const backoffMs = Math.max(MIN_BACKOFF_MS, maxPauseMs);
    for (let pauseMs = isIdle ? 0 : maxPauseMs; ; pauseMs = maxPauseMs) {
      const id = idGenerator(random)();
      try {
        const cut = await this.#attempt(id, pauseMs, deadline);
        // Nobody else learns the id, so the views would stay pinned until their lease ends.
        if (isCancelled?.()) throw new CutFailed('the request was cancelled');
        return ok(cut);
      } catch (error) {
        this.broadcast('release', id);
        if (!(error instanceof CutFailed || error instanceof ShardUnavailable)) throw error;
        if (!(await deadline.wait(pauseMs === 0 ? 0 : backoffMs, backoffMs)))
          return fail('unavailable', `cannot start the backup: ${error.message}`);
      }
    }
  }

  async #attempt(id: string, maxPauseMs: number, deadline: Deadline): Promise<BackupCut> {
    const { maps, clusterClock } = this.#options;
    const map = maps.map!;
    const { retired } = maps;
    const shards = (await Promise.all(map.shards.map((shard) => this.#probe(shard, deadline)))).flat();
    const known = new Set([...shards, ...retired]);
    const samples = await this.#pauseAll(id, shards, maxPauseMs, deadline);
    if (!clusterClock.hasTime) throw new CutFailed('this node has not synchronized its clock');
    const nowMs = clusterClock.nowMs();
    const instant = { created: clusterClock.dateOf(nowMs), cluster_time_ms: nowMs };
    await Promise.all(samples.map((sample) => this.#confirm(id, sample, deadline)));
    if (!isSelfContained(samples)) await this.#checkNoOtherShards(known, deadline);
    const parts = assignParts(samples);
    if (parts === null) throw new CutFailed('some slots have no owner');
    const selected = await Promise.all(parts.map((part) => this.#select(id, part, deadline)));
    const restore = committedRestore(map);
    return {
      id,
      cluster_id: map.clusterId,
      level: activeLevel(map),
      ...instant,
      positions: Object.fromEntries([...positionsOf(samples)].map(([shard, index]) => [shardName(shard), index])),
      restored_from: restore?.backup ?? null,
      ...(restore?.ancestors && { ancestors: restore.ancestors }),
      shards: selected,
    };
  }

  /**
   * Finds the leader, so that an unavailable shard does not pause the others. Returns the shard's id, or nothing if it
   * seems to await its split. It then counts as a shard that the map lacks.
   */
  async #probe(entry: ShardEntry, deadline: Deadline): Promise<GroupId[]> {
    const shard = entry.id;
    const timeoutMs = isFormed(entry) ? deadline.limit(STEP_MS) : UNFORMED_PROBE_MS;
    try {
      await this.#options.shardClient.call(shard, shardMethods.ready, { kind: 'ready', shard }, timeoutMs);
      return [shard];
    } catch (error) {
      if (error instanceof ShardUnavailable && !isFormed(entry)) return [];
      throw error;
    }
  }

  #pauseAll(id: string, shards: readonly GroupId[], maxPauseMs: number, deadline: Deadline): Promise<Sample[]> {
    const { shardClient } = this.#options;
    const pause = { kind: 'hold', id, maxPauseMs } as const;
    const timeoutMs = deadline.limit(maxPauseMs + STEP_MS);
    return Promise.all(
      shards.map((shard) => shardClient.call(shard, backupMethods.pause, { ...pause, shard }, timeoutMs)),
    );
  }

  async #confirm(id: string, { shard, node, index }: Sample, deadline: Deadline): Promise<void> {
    const request = { kind: 'confirm', id, shard, index } as const;
    const result = await this.#options.rpc.request(node, backupMethods.confirm, request, deadline.limit(STEP_MS));
    if (result.kind === 'reply' && result.value) return;
    throw new CutFailed(`${shardName(shard)} lost its leader, or not all shards paused within the maximum pause`);
  }

  /** The cached map may lack a shard that existed at the instant of the cut. */
  async #checkNoOtherShards(known: ReadonlySet<GroupId>, deadline: Deadline): Promise<void> {
    const { controller, maps } = this.#options;
    const latest = await controller.map(null, deadline.limit(STEP_MS));
    if (latest === null || latest === 'missing') throw new CutFailed('the controller did not respond');
    maps.offer(latest.map, latest.retired, latest.histories);
    const added = [...latest.map.shards.map(({ id }) => id), ...latest.retired].find((shard) => !known.has(shard));
    if (added !== undefined) throw new CutFailed(`${shardName(added)} was added meanwhile`);
  }

  async #select(id: string, { node, ...part }: Part, deadline: Deadline): Promise<BackupCut['shards'][number]> {
    const request = { kind: 'select', id, ...part } as const;
    const result = await this.#options.rpc.request(node, backupMethods.select, request, deadline.remainingMs);
    const shard = shardName(part.shard);
    if (result.kind !== 'reply' || result.value === null) throw new CutFailed(`${node} could not read ${shard}`);
    const { revision, clockMs, ...totals } = result.value;
    return { shard, node, slots: formatSlots(part.slots), revision, clock_ms: clockMs, ...totals };
  }

  /** Reads a page frame. Fails with `not_found` if the view is lost, or with `unavailable`. */
  async page(
    node: NodeId,
    at: RequestOf<typeof backupMethods.page> | RequestOf<typeof backupMethods.lookUp>,
    timeoutMs: number,
  ): Promise<Result<Buffer>> {
    const { rpc, maps } = this.#options;
    if (maps.map!.nodes.every(({ id }) => id !== node)) return fail('not_found', `there is no node ${node}`);
    const result = await (at.kind === 'page'
      ? rpc.request(node, backupMethods.page, at, timeoutMs)
      : rpc.request(node, backupMethods.lookUp, at, timeoutMs));
    const view = `the backup's view of ${shardName(at.shard)}`;
    if (result.kind === 'error') return fail('unavailable', `${node} could not read ${view}: ${result.message}`);
    if (result.kind !== 'reply') return fail('unavailable', `${node}, which holds ${view}, did not respond`);
    return result.value === null ? fail('not_found', `${node} no longer holds ${view}`) : ok(result.value);
  }

  /** Reads a frame with the first changes under `prefix` in the log entries `(after, through]`. Fails like `HistoryClient.read`. */
  async changes(
    shard: GroupId,
    { after, through, prefix }: { after: number; through: number; prefix: Buffer },
    deadline: Deadline,
  ): Promise<Result<Buffer>> {
    const { history, throttle } = this.#options;
    const page = await history.readToward(shard, { after, ...HISTORY_PAGE }, through, deadline);
    if (!page.ok) return page;
    const { events, through: reached } = page.value;
    const { whole, omitted } = decodeChanges(events, after, through, prefix);
    const records = [...omitted, ...whole];
    throttle.charge('backup', { rows: records.length, bytes: events.length });
    const next = reached < through ? Buffer.from(String(reached)) : null;
    return ok(encodeFrame({ records, keys: omitted.length, next }));
  }

  /** Renews or releases a backup's views on all nodes. Best effort: renewals repeat, and leases expire. */
  broadcast(kind: 'renew' | 'release', id: string): void {
    const { rpc, maps } = this.#options;
    for (const node of maps.map!.nodes) void rpc.request(node.id, backupMethods.lease, { kind, id }, STEP_MS);
  }
}
