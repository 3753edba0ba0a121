/**
 * Reads slots from the source's state and sends them to the destination in pages. Resending pages is harmless: the
 * destination keeps the higher revision of each record, and tombstones for deletions.
 */
import type { MoveId, SlotRanges, SlotResponse } from '../../shardctrl/index.js';
import { type ExportCursor, type ExportPage, encodeCommand, type KvStateMachine } from '../store/index.js';

/** Small, because other requests wait while a page is applied on each replica of the destination. */
export const COPY_PAGE_BYTES = 32 * 1024;

export interface CopyJob {
  readonly move: MoveId;
  readonly slots: SlotRanges;
  readonly machine: KvStateMachine;
  /** Copies the changes after this sequence number, or all records if null (a bulk copy). */
  readonly since: number | null;
  /** Stops early once more keys than this are dirty. Null for no limit. */
  readonly maxDirtyKeys: number | null;
  /** Resolves when everything applied so far can be read through the engine. */
  readonly settled: () => Promise<void>;
  /** Resolves once the destination has applied the page. Rejects with `ShardUnavailable`. */
  readonly send: (page: Buffer) => Promise<SlotResponse>;
  /** The current limit on pages in flight. The first page is sent alone, since it may be rejected. */
  readonly maxInflight: () => number;
  /** Called after a bulk copy to postpone the cutover. Rejects like `send`. */
  readonly awaitLowLoad: () => Promise<void>;
  /** Set only for the final copy of a cutover. */
  readonly install: Installer | null;
}

interface Installer {
  /** True if the pause budget is used up. The copy then completes without an install. */
  readonly isLate: () => boolean;
  /** Sends the last page, if any, followed by the install. Called once all earlier pages are confirmed. */
  readonly send: (page: Buffer | null) => Promise<SlotResponse>;
}

export type CopyResult =
  | {
      readonly kind: 'copied';
      readonly records: number;
      readonly bytes: number;
      /** The sequence number from which the next copy continues. */
      readonly upTo: number;
      /** Records changed after `upTo`. If this exceeds `maxDirtyKeys`, the copy may be incomplete. */
      readonly left: number;
    }
  | { readonly kind: 'refused'; readonly answer: SlotResponse }
  | { readonly kind: 'install_sent'; readonly answer: SlotResponse };

/** Skips empty pages, except for the first page of a bulk copy, which opens the import. */
export async function copySlots(job: CopyJob): Promise<CopyResult> {
  const { machine, slots, since } = job;
  // Taken before reading, so that concurrent changes get higher numbers. A bulk copy must be followed by all changes
  // since `begin_export`, because an earlier attempt may have copied a key that was deleted before this one started.
  const upTo = since === null ? 0 : machine.changeSequence;
  if (since === null) await job.settled();
  const dirtyKeys = (): number => machine.changesAfter(slots, upTo);
  const pages = new InflightPages(job.send);
  let records = 0;
  let bytes = 0;
  let cursor: ExportCursor | null = null;
  do {
    const page: ExportPage = await machine.exportRecords(slots, since, cursor, COPY_PAGE_BYTES);
    const shouldSend = page.records.length > 0 || (since === null && cursor === null);
    const command = shouldSend
      ? encodeCommand({ kind: 'page', move: job.move, slots, records: page.records }, 0)
      : null;
    if (page.next === null && job.install !== null && !job.install.isLate()) {
      await pages.drainTo(0);
      if (pages.rejection === null) return { kind: 'install_sent', answer: await job.install.send(command) };
    } else if (command !== null) {
      await pages.send(command, bytes === 0 ? 1 : job.maxInflight());
      records += page.records.length;
      bytes += command.length;
    }
    cursor = page.next;
  } while (
    cursor !== null &&
    pages.rejection === null &&
    (job.maxDirtyKeys === null || dirtyKeys() <= job.maxDirtyKeys)
  );
  await pages.drainTo(0);
  if (pages.rejection !== null) return { kind: 'refused', answer: pages.rejection };
  if (since === null && cursor === null) await job.awaitLowLoad();
  return { kind: 'copied', records, bytes, upTo, left: dirtyKeys() };
}

/** Pages hold disjoint records, so they may be applied in any order. */
class InflightPages {
  readonly #send: CopyJob['send'];
  readonly #inflight = new Set<Promise<void>>();
  #failure: unknown = null;
  rejection: SlotResponse | null = null;

  constructor(send: CopyJob['send']) {
    this.#send = send;
  }

  /** Resolves when fewer than `maxInflight` pages are in flight. */
  async send(page: Buffer, maxInflight: number): Promise<void> {
    const delivery = this.#send(page)
      .then(
        (answer) => {
          if (answer.kind !== 'ok') this.rejection ??= answer;
        },
        (error: unknown) => {
          this.#failure ??= error;
        },
      )
      .then(() => {
        this.#inflight.delete(delivery);
      });
    this.#inflight.add(delivery);
    await this.drainTo(maxInflight - 1);
  }

  /** Waits until at most `count` pages are in flight. After a failure, waits for all of them and then rejects. */
  async drainTo(count: number): Promise<void> {
    while (this.#inflight.size > (this.#failure === null ? count : 0)) await Promise.race(this.#inflight);
    if (this.#failure !== null) throw this.#failure;
  }
}
