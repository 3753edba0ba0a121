/** Takes a backup through the admin API: starts a cut, copies its pages, and starts over if a view is lost. */
import { parseSlots } from '../../../shardctrl/model/slot-ranges.ts';
import { decodeFrame } from '../../api/format/page-frame.ts';
import type { BackupCut } from '../../api/index.ts';
import { childController, ignore, sleep } from '../../client/abort.ts';
import { QuorateError } from '../../client/errors.ts';
import type { QuorateClient } from '../../client/index.ts';
import type { ClientClock } from '../../client/system-ports.ts';
import type { BackupWriter } from './archive/backup-writer.ts';
import type { Manifest } from './archive/manifest.ts';
import { BackupError } from './archive/target.ts';

const MAX_RESTARTS = 3;
/** Bounds memory: each shard in progress takes a page and the writer's buffers. */
const CONCURRENT_SHARDS = 3;
const RENEW_MS = 5_000;
const RELEASE_TIMEOUT_MS = 3_000;

export type Writer = Pick<BackupWriter, 'part' | 'finish' | 'abort'>;

export interface CreateOptions {
  readonly client: QuorateClient;
  readonly clock: ClientClock;
  /** Called for each attempt, before writes are paused. */
  readonly openWriter: () => Promise<Writer>;
  /** The roles and token hashes to store, or null. */
  readonly access: Manifest['access'];
  readonly settings?: Manifest['settings'];
  readonly maxPauseMs?: number | undefined;
  readonly signal?: AbortSignal;
  readonly onProgress?: (copiedKeys: number, totalKeys: number) => void;
  readonly onRestart?: (reason: string) => void;
}

/**
 * Writes a backup that contains every write acknowledged before the call. After a failure, deletes what it wrote.
 * @throws QuorateError, BackupError, or the signal's reason
 */
export async function createBackup(options: CreateOptions): Promise<Manifest> {
  const { client, maxPauseMs, signal } = options;
  for (let restarts = 0; ; restarts++) {
    const writer = await options.openWriter();
    let cut: BackupCut | undefined;
    try {
      cut = await client.admin.request('POST /v1/admin/backups', { max_pause_ms: maxPauseMs }, { signal });
      const pinned = new PinnedCut(options, cut);
      return await pinned.copy(writer, options).finally(() => pinned.release());
    } catch (error) {
      await writer.abort();
      // The client has already retried a start that definitely failed.
      const transient = cut === undefined ? ['outcome_unknown'] : ['not_found', 'unavailable'];
      if (!(error instanceof QuorateError && transient.includes(error.code))) throw error;
      if (restarts === MAX_RESTARTS) throw new BackupError(`giving up after ${restarts} restarts: ${error.detail}`);
      options.onRestart?.(error.detail);
    }
  }
}

export type Part = BackupCut['shards'][number];

export const sumOf = <T>(items: readonly T[], field: (item: T) => number): number =>
  items.reduce((sum, item) => sum + field(item), 0);

/** Reads the views of one cut, and renews their lease until `release`. */
export class PinnedCut {
  readonly cut: BackupCut;
  readonly client: QuorateClient;
  /** Ends the requests that are in flight at the release. */
  readonly signal: AbortSignal;
  readonly #stop: AbortController;

  constructor({ client, clock, signal }: Pick<CreateOptions, 'client' | 'clock' | 'signal'>, cut: BackupCut) {
    this.cut = cut;
    this.client = client;
    this.#stop = childController(signal);
    this.signal = this.#stop.signal;
    this.#renewUntilStopped(clock).catch(ignore);
  }

  /** Writes a full backup. */
  async copy(writer: Writer, options: Pick<CreateOptions, 'access' | 'settings' | 'onProgress'>): Promise<Manifest> {
    const { access, settings, onProgress } = options;
    const { cluster_id, ancestors, level, created, cluster_time_ms, shards } = this.cut;
    const totalKeys = sumOf(shards, ({ keys }) => keys);
    let copiedKeys = 0;
    const onKeys = (keys: number): void => {
      copiedKeys += keys;
      onProgress?.(copiedKeys, totalKeys);
    };
    const remaining = shards.values();
    const worker = async (): Promise<void> => {
      for (const part of remaining) await writer.part(part.shard, this.pages(part, undefined, onKeys));
    };
    await Promise.all(Array.from({ length: CONCURRENT_SHARDS }, worker));
    const cluster = { cluster_id, ...(ancestors && { ancestors }), ...(settings && { settings }) };
    return writer.finish({ ...cluster, level, created, cluster_time_ms, shards: shards.map(savedShard), access });
  }

  /** Never rejects: if the request fails, the lease expires. */
  async release(): Promise<void> {
    this.#stop.abort();
    await this.client.admin
      .request('DELETE /v1/admin/backups/{id}/lease', { id: this.cut.id }, { timeoutMs: RELEASE_TIMEOUT_MS })
      .catch(ignore);
  }

  async #renewUntilStopped(clock: ClientClock): Promise<never> {
    const { client, signal } = this;
    for (;;) {
      await sleep(clock, RENEW_MS, signal);
      await client.admin.request('PUT /v1/admin/backups/{id}/lease', { id: this.cut.id }, { signal }).catch(ignore);
    }
  }

  /** Yields the records of a shard's view, in the form of `joinRecords`. */
  async *pages(part: Part, only?: 'unfinished' | 'leases', onKeys?: (keys: number) => void): AsyncGenerator<Buffer> {
    const { client, signal } = this;
    const { shard, node } = part;
    const at = { id: this.cut.id, shard, node, only, cursor: '' };
    let keys = 0;
    do {
      const page = decodeFrame(await client.admin.request('GET /v1/admin/backups/{id}/pages', at, { signal }));
      at.cursor = page.cursor;
      keys += page.keys;
      onKeys?.(page.keys);
      yield page.records;
    } while (at.cursor !== '');
    if (only === undefined && keys !== part.keys)
      throw new BackupError(`${shard} on ${node} returned ${keys} keys instead of ${part.keys}; run 'quorate verify'`);
  }
}

export function savedShard({ node, ...shard }: Part): Manifest['shards'][number] {
  const parsed = parseSlots(shard.slots);
  if (!parsed.ok) throw new BackupError(`${node} reported invalid slots: ${parsed.detail}`);
  return { ...shard, slots: parsed.slots };
}
