/**
 * Encodes how far a watcher has read each shard. Numbers are in base 36. The checksum also covers the cluster id and
 * the filter, so a cursor is valid only for the watch that issued it.
 *
 *   cursor := cluster "-" checksum "." newest_shard ("." shard "-" index ["-" skip])*
 */
import { crc32c } from 'node:zlib';
import type { WatchFilter } from '../index.ts';
import { cursorPrefixOf } from './cursor-cluster.ts';

const FORMAT = 1;
const RADIX = 36;
const BODY = /^[0-9a-z]{1,6}(?:\.[1-9a-z][0-9a-z]{0,5}(?:-[0-9a-z]{1,10}){1,2})*$/;

/** Follows all events up to the log entry `index`, and the first `skip` events of the next entry. */
export interface Position {
  readonly index: number;
  readonly skip: number;
}

export const endOfEntry = (index: number): Position => ({ index, skip: 0 });

export const isAfter = (a: Position, b: Position): boolean =>
  a.index > b.index || (a.index === b.index && a.skip > b.skip);

export interface Cursor {
  /**
   * The highest shard id known when the cursor was made. Ids only grow, so for a prefix watch it explains a missing
   * position: a shard with a higher id is new and unread, and any other has retired and was read to its end.
   */
  readonly newestShard: number;
  readonly positions: readonly (readonly [shard: number, Position])[];
}

/** The cursor of the events before `synced`. Resuming from it restarts the initial state. */
export const UNSYNCED: Cursor = { newestShard: 0, positions: [] };

const bodyOf = (text: string): string => text.slice(text.indexOf('.') + 1);

function parseBody(body: string): Cursor {
  const [head, ...parts] = body.split('.').map((part) => part.split('-').map((n) => Number.parseInt(n, RADIX)));
  if (parts.length === 0) return UNSYNCED;
  const positions = new Map(parts.map(([shard, index, skip = 0]) => [shard!, { index: index!, skip }]));
  return { newestShard: Math.max(head![0]!, ...positions.keys()), positions: [...positions] };
}

export class CursorCodec {
  readonly #seed: number;
  readonly #prefix: string;

  constructor(clusterId: string, { kind, bytes }: WatchFilter) {
    this.#prefix = cursorPrefixOf(clusterId);
    this.#seed = crc32c(`${FORMAT} ${clusterId} ${kind} ${bytes.toString('hex')} `);
  }

  encode({ newestShard, positions }: Cursor): string {
    let body = newestShard.toString(RADIX);
    for (const [shard, { index, skip }] of positions) {
      body += `.${shard.toString(RADIX)}-${index.toString(RADIX)}${skip === 0 ? '' : `-${skip.toString(RADIX)}`}`;
    }
    return this.#withChecksum(body);
  }

  /** Returns null if the text is not a cursor of this watch. The checksum is no secret: positions may be forged. */
  decode(text: string): Cursor | null {
    const body = bodyOf(text);
    return BODY.test(body) && text === this.#withChecksum(body) ? parseBody(body) : null;
  }

  #withChecksum(body: string): string {
    return `${this.#prefix}${crc32c(body, this.#seed).toString(RADIX)}.${body}`;
  }
}
