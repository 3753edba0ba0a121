/** Takes a backup through the admin API: starts a cut, copies its pages, and starts over if a view is lost. */
import { parseSlots } from '../../../shardctrl/model/slot-ranges.js';
import { decodeFrame } from '../../api/format/page-frame.js';
import type { BackupCut } from '../../api/index.js';
import { childController, ignore, sleep } from '../../client/abort.js';
import { QuorateError } from '../../client/errors.js';
import type { QuorateClient } from '../../client/index.js';
import type { ClientClock } from '../../client/system-ports.js';
import type { BackupWriter } from './archive/backup-writer.js';
import type { Manifest } from './archive/manifest.js';
import { BackupError } from './archive/target.js';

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
      cut = await client.request('POST /v1/admin/backups', { max_pause_ms: maxPauseMs }, { signal });
      await new Copy(options, cut).into(writer);
      const { cluster_id, level, created, cluster_time_ms, shards } = cut;
      return await writer.finish({
        cluster_id,
        level,
        created,
        cluster_time_ms,
        shards: shards.map(savedShard),
        access: options.access,
      });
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

/** Reads the views of one cut, and holds their lease meanwhile. */
class Copy {
  readonly #options: CreateOptions;
  readonly #cut: BackupCut;
  readonly #stop: AbortController;
  readonly #totalKeys: number;
  #copiedKeys = 0;

  constructor(options: CreateOptions, cut: BackupCut) {
    this.#options = options;
    this.#cut = cut;
    this.#stop = childController(options.signal);
    this.#totalKeys = cut.shards.reduce((sum, { keys }) => sum + keys, 0);
  }

  async into(writer: Writer): Promise<void> {
    const { id, shards } = this.#cut;
    const remaining = shards.values();
    const worker = async (): Promise<void> => {
      for (const part of remaining) await writer.part(part.shard, this.#pages(part));
    };
    this.#renewUntilStopped().catch(ignore);
    try {
      await Promise.all(Array.from({ length: CONCURRENT_SHARDS }, worker));
    } finally {
      this.#stop.abort();
      // If this fails, the lease expires.
      await this.#options.client
        .request('DELETE /v1/admin/backups/{id}/lease', { id }, { timeoutMs: RELEASE_TIMEOUT_MS })
        .catch(ignore);
    }
  }

  async #renewUntilStopped(): Promise<never> {
    const { client, clock } = this.#options;
    const { signal } = this.#stop;
    for (;;) {
      await sleep(clock, RENEW_MS, signal);
      await client.request('PUT /v1/admin/backups/{id}/lease', { id: this.#cut.id }, { signal }).catch(ignore);
    }
  }

  async *#pages({ shard, node, keys: expectedKeys }: BackupCut['shards'][number]): AsyncGenerator<Buffer> {
    const { client, onProgress } = this.#options;
    const { signal } = this.#stop;
    const at = { id: this.#cut.id, shard, node, cursor: '' };
    let keys = 0;
    do {
      const page = decodeFrame(await client.request('GET /v1/admin/backups/{id}/pages', at, { signal }));
      at.cursor = page.cursor;
      keys += page.keys;
      this.#copiedKeys += page.keys;
      onProgress?.(this.#copiedKeys, this.#totalKeys);
      yield page.records;
    } while (at.cursor !== '');
    if (keys !== expectedKeys) {
      throw new BackupError(
        `${shard} on ${node} returned ${keys} keys instead of ${expectedKeys}; run 'quorate verify'`,
      );
    }
  }
}

function savedShard({ node, ...shard }: BackupCut['shards'][number]): Manifest['shards'][number] {
  const parsed = parseSlots(shard.slots);
  if (!parsed.ok) throw new BackupError(`${node} reported invalid slots: ${parsed.detail}`);
  return { ...shard, slots: parsed.slots };
}
