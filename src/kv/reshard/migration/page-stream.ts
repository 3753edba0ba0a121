/**
 * Encodes the pages of one copy and keeps several of them in flight. They may be repeated or applied in any order: the
 * destination keeps the higher revision of each record, and tombstones for deletions.
 */
import type { Clock, Work } from '../../../raft/index.ts';
import type { MoveId, SlotRanges, SlotResponse } from '../../../shardctrl/index.ts';
import type { PageRecord } from '../../api/format/page-codec.ts';
import { encodeCommand } from '../../storage/store/index.ts';

/** The limit on unconfirmed pages. A replica may apply all of them at once, which takes about 10 ms. */
const WINDOW: Work = { rows: 1_024, bytes: 1024 * 1024 };
/** Compression adds a seventh to the CPU time of a copy, so it is used only if every page takes at least this long. */
const SLOW_PATH_MS = 20;
const MIN_COMPRESSION_RATIO = 1.5;

interface PageStreamOptions {
  readonly clock: Pick<Clock, 'monotonicMs'>;
  readonly move: MoveId;
  readonly slots: SlotRanges;
  /** Resolves once the destination has applied the commands. Rejects with `ShardUnavailable`. */
  readonly send: (commands: readonly Buffer[]) => Promise<SlotResponse>;
}

export const workOf = (records: readonly PageRecord[]): Work => ({
  rows: records.length,
  bytes: records.reduce((sum, { length }) => sum + length, 0),
});

export class PageStream {
  /** Totals before compression. */
  readonly sent = { records: 0, bytes: 0 };
  /** The first response other than `ok`. */
  rejection: SlotResponse | null = null;
  readonly #options: PageStreamOptions;
  readonly #inflight = new Map<Promise<void>, Work>();
  #failure: unknown = null;
  #fastestMs: number | null = null;
  #isCompressible = true;

  constructor(options: PageStreamOptions) {
    this.#options = options;
  }

  /** Sends a page and waits until there is room for another. Rejects if an earlier page could not be delivered. */
  async write(records: readonly PageRecord[]): Promise<void> {
    const page = this.#encode(records);
    const delivery = this.#deliver(page).then(() => void this.#inflight.delete(delivery));
    this.#inflight.set(delivery, { rows: records.length, bytes: page.length });
    await this.#waitWhile(() => this.#isFull);
  }

  /** Waits for the responses to all pages. Rejects like `write`. */
  drain(): Promise<void> {
    return this.#waitWhile(() => true);
  }

  /** Sends `command` in one commit with the last page, once all others are confirmed. Returns the first rejection. */
  async endWith(records: readonly PageRecord[], command: Buffer): Promise<SlotResponse> {
    await this.drain();
    return this.rejection ?? this.#options.send(records.length === 0 ? [command] : [this.#encode(records), command]);
  }

  #encode(records: readonly PageRecord[]): Buffer {
    const { move, slots } = this.#options;
    const { rows, bytes } = workOf(records);
    this.sent.records += rows;
    this.sent.bytes += bytes;
    const compress = this.#isCompressible && (this.#fastestMs ?? 0) >= SLOW_PATH_MS;
    const page = encodeCommand({ kind: 'page', move, slots, records, compress }, 0);
    if (compress) this.#isCompressible = bytes >= MIN_COMPRESSION_RATIO * page.length;
    return page;
  }

  async #deliver(page: Buffer): Promise<void> {
    const { clock, send } = this.#options;
    const startedMs = clock.monotonicMs();
    try {
      const response = await send([page]);
      if (response.kind !== 'ok') this.rejection ??= response;
      const tookMs = clock.monotonicMs() - startedMs;
      this.#fastestMs = Math.min(tookMs, this.#fastestMs ?? tookMs);
    } catch (error) {
      this.#failure ??= error;
    }
  }

  get #isFull(): boolean {
    const total = (unit: keyof Work): number => [...this.#inflight.values()].reduce((sum, page) => sum + page[unit], 0);
    return total('rows') >= WINDOW.rows || total('bytes') >= WINDOW.bytes;
  }

  /** After a failure, waits for all pages, so that a retry does not add to them. */
  async #waitWhile(condition: () => boolean): Promise<void> {
    while (this.#inflight.size > 0 && (this.#failure !== null || condition())) {
      await Promise.race(this.#inflight.keys());
    }
    if (this.#failure !== null) throw this.#failure;
  }
}
