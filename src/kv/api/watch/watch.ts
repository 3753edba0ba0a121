/** Watch requests and their events. See docs/design/watch.md. */
import type { ListedItem } from '../data/keys.ts';
import type { ApiError } from '../result.ts';

export interface WatchFilter {
  /** `tag` is a prefix that contains a whole hash tag. Its keys share a slot, so the watch needs only that slot's shard. */
  readonly kind: 'key' | 'prefix' | 'tag';
  readonly bytes: Buffer;
}

export interface WatchRequest {
  readonly filter: WatchFilter;
  /** The cursor of the last event received, or null to start now. */
  readonly cursor: string | null;
  /** Sends the current keys first. Ignored with a cursor. */
  readonly initial: boolean;
  /** Sends no `progress`, so that an idle watch costs nothing. */
  readonly omitsProgress?: boolean;
  /** The size of the largest value to expect, for which memory is reserved. */
  readonly valueBytes?: number;
  /** Encodes an event. Events are queued as text, so that they do not retain the pages they were read from. */
  readonly encode: (event: WatchEvent) => string;
}

export type WatchEvent =
  | {
      readonly kind: 'put';
      readonly cursor: string;
      readonly item: ListedItem;
      readonly valueOmitted: boolean;
      /** Only the expiry has changed. */
      readonly isTouch?: true | undefined;
    }
  | { readonly kind: 'delete' | 'expire'; readonly cursor: string; readonly key: Buffer; readonly revision: number }
  | { readonly kind: 'synced' | 'reset' | 'progress'; readonly cursor: string }
  /** Ends the stream. */
  | { readonly kind: 'error'; readonly error: ApiError };

export interface WatchStream {
  /** Resolves to one or more encoded events, or to null at the end. */
  next(): Promise<string | null>;
  close(): void;
}
