/** Gets log entries ready to apply: decodes each command once, and loads the rows that it reads. */

import { asBuffer, DecodeError } from '../../../raft/byte-reader.ts';
import {
  type EngineRange,
  type EngineRow,
  type Entry,
  type PreloadedRange,
  type RowPins,
  UnsupportedFormatError,
  type ViewableRows,
} from '../../../raft/index.ts';
import { countWrites, decodeHeader } from './command-codec.ts';
import { type RangeReads, readNow } from './commands/list.ts';
import { malformed } from './format/command-fields.ts';
import type { Malformed } from './format/types.ts';
import type { RowSweeper } from './migration/row-sweeper.ts';
import { type AnyDefinition, definitionOf, type KvCommand } from './registry.ts';
import type { StoreState } from './state/store-state.ts';

/** How many decoded commands are kept until they are applied. Any others are decoded a second time. */
const MAX_DECODED_COMMANDS = 1_024;
/** Bounds the proposals that are kept in decoded form. A rejected one is only dropped at the next append. */
const MAX_SCREENED_BYTES = 1024 * 1024;
/** Bounds the writes of the batches that are decoded in advance. */
const MAX_PREFETCHED_WRITES = 8 * MAX_DECODED_COMMANDS;
const NO_ROWS: readonly Buffer[] = [];

interface Decoded {
  readonly data: Uint8Array;
  readonly definition: AnyDefinition;
  readonly command: KvCommand;
  /** For each of the command's `readsRanges`, once it has been prefetched. */
  preloads?: (PreloadedRange | null)[];
}

export class EntryLoader {
  readonly #state: StoreState;
  readonly #rows: ViewableRows;
  readonly #sweeper: RowSweeper;
  readonly #supportedLevel: number;
  /** The rows that the next entry reads. */
  readonly #pins: RowPins | undefined;
  /** Proposals that have no index yet, oldest first. */
  readonly #screened: Decoded[] = [];
  #screenedBytes = 0;
  /** By log index, modulo the length. */
  readonly #decoded = new Array<Decoded | undefined>(MAX_DECODED_COMMANDS).fill(undefined);
  /** The number of writes in the batches of `#decoded`. */
  #decodedWrites = 0;

  constructor(state: StoreState, rows: ViewableRows, sweeper: RowSweeper, supportedLevel: number) {
    this.#rows = rows;
    this.#supportedLevel = supportedLevel;
    this.#sweeper = sweeper;
    this.#pins = state.rows.loader?.newPins('log');
    this.#state = state;
  }

  screen(data: Uint8Array, command?: KvCommand): Malformed | null {
    const decoded = command ? { data, definition: definitionOf(command), command } : decode(data, this.#supportedLevel);
    if (!('command' in decoded)) return decoded;
    this.#screenedBytes = data.length + (this.#screened.length === 0 ? 0 : this.#screenedBytes);
    if (this.#screened.length < MAX_DECODED_COMMANDS && this.#screenedBytes <= MAX_SCREENED_BYTES)
      this.#screened.push(decoded);
    return null;
  }

  prefetch(entry: Entry): void {
    // Skipping the prefetch costs a batch little, because all its rows are loaded together before it is applied.
    if (this.#decodedWrites >= MAX_PREFETCHED_WRITES && countWrites(asBuffer(entry.data)) > 1) return;
    const decoded = this.#decode(entry);
    if (!('command' in decoded)) return;
    for (const key of this.#rowsOf(decoded)) this.#rows.loader?.prefetch(key);
    const ranges = decoded.definition.readsRanges?.(decoded.command);
    if (ranges !== undefined) decoded.preloads ??= this.#preload(ranges);
  }

  #preload(ranges: readonly EngineRange[]): (PreloadedRange | null)[] {
    const rows = this.#rows;
    return ranges.map((range) => (rows.cachedRange?.(range) ? null : (rows.preloadRange?.(range) ?? null)));
  }

  /** Clears the slots that the entry claims, then pins its rows. Throws `UnsupportedFormatError`. */
  prepare(entry: Entry): Promise<void> | null {
    const state = this.#state;
    const decoded = this.#require(entry);
    const { definition, command } = decoded;
    if (definition.claims !== undefined && !state.unowned.marked.isEmpty) {
      const sweep = this.#sweeper.stepIfMarked(definition.claims(state, command));
      if (sweep !== null) return sweep;
    }
    const ranges = definition.readsRanges?.(command);
    const loading = ranges && this.#loadRanges(ranges, decoded);
    if (loading) return loading;
    if (this.#pins === undefined) return null;
    if (definition.load !== undefined) return definition.load(state, command, this.#pins);
    const keys = this.#rowsOf(decoded);
    if (keys.length === 0) return null;
    // A command's only row needs no pin, because nothing can evict it before it is read.
    const loader = state.rows.loader!;
    return (keys.length === 1 ? loader.isCached(keys[0]!) : loader.pin(keys)) ? null : this.#pins.add(keys);
  }

  /** Fills `loadedRanges`. No entry is applied between the calls, so the rows that it already has remain current. */
  #loadRanges(ranges: readonly EngineRange[], { preloads }: Decoded): Promise<void> | null {
    const loaded = this.#state.loadedRanges;
    while (loaded.length < ranges.length) {
      const [range, preload] = [ranges[loaded.length]!, preloads?.[loaded.length]];
      const rows = preload?.rows ?? this.#rows.cachedRange?.(range);
      if (!rows) return preload?.loading ?? readNow(this.#rows, readOnce(range)).then((read) => void loaded.push(read));
      loaded.push(rows);
    }
    return null;
  }

  /** Call once the entry is applied, or has failed. */
  release(): void {
    if (this.#state.loadedRanges.length > 0) this.#state.loadedRanges = [];
    this.#state.rows.loader?.unpin();
    this.#pins?.release();
  }

  /** Returns the entry's command and forgets it. Throws `UnsupportedFormatError`. */
  take(entry: Entry): Decoded {
    const decoded = this.#require(entry);
    this.#remember(entry.index, undefined);
    return decoded;
  }

  #remember(index: number, decoded: Decoded | undefined): void {
    const replaced = this.#decoded[index % MAX_DECODED_COMMANDS];
    if (replaced?.preloads) for (const preload of replaced.preloads) preload?.release();
    this.#decodedWrites += batchedWrites(decoded) - batchedWrites(replaced);
    this.#decoded[index % MAX_DECODED_COMMANDS] = decoded;
  }

  #rowsOf({ definition, command }: Decoded): readonly Buffer[] {
    return definition.reads?.(this.#state, command) ?? NO_ROWS;
  }

  #require(entry: Entry): Decoded {
    const decoded = this.#decode(entry);
    if ('command' in decoded) return decoded;
    throw new UnsupportedFormatError(`log entry ${entry.index} (${decoded.detail})`);
  }

  #decode({ index, data }: Entry): Decoded | Malformed {
    const known = this.#decoded[index % MAX_DECODED_COMMANDS];
    if (known?.data === data) return known;
    // Proposals that were rejected are skipped.
    let screened = this.#screened.shift();
    while (screened !== undefined && screened.data !== data) screened = this.#screened.shift();
    const decoded = screened ?? decode(data, this.#supportedLevel);
    if ('command' in decoded) this.#remember(index, decoded);
    return decoded;
  }
}

function* readOnce(range: EngineRange): RangeReads<readonly EngineRow[]> {
  return yield range;
}

const batchedWrites = (decoded: Decoded | undefined): number =>
  decoded !== undefined && 'writes' in decoded.command ? decoded.command.writes.length : 0;

function decode(data: Uint8Array, supportedLevel: number): Decoded | Malformed {
  const bytes = asBuffer(data);
  try {
    const definition = decodeHeader(bytes);
    const command = definition.decode(bytes);
    if (command.kind === 'set_level' && command.level > supportedLevel)
      throw new DecodeError(`sets feature level ${command.level}`);
    return { data, definition, command };
  } catch (error) {
    return malformed(error);
  }
}
