/** Query and result types shared by the store's modules. Their property names are serialized between nodes. */
import type { MoveId, SlotRanges, SlotState } from '../../../../shardctrl/index.ts';
import type { Folders, KvRecord, ListItem } from '../../../api/data/keys.ts';

/** This shard does not serve the slot. The request had no effect and may be sent to the slot's owner. */
export interface NotServing {
  readonly kind: 'not_serving';
  readonly slot: number;
  readonly state: SlotState;
  readonly move: MoveId;
}

/** This build cannot decode the command. */
export interface Malformed {
  readonly kind: 'malformed';
  readonly detail: string;
}

export const BLOCKED_CAUSES = [
  'locked',
  'slot_moving',
  'unreachable',
  'overloaded',
  'disk_full',
  'clock_unsynced',
] as const;

/** A write or transaction met a temporary obstacle. It had no effect and may be retried. */
export interface Blocked {
  readonly kind: 'blocked';
  readonly cause: (typeof BLOCKED_CAUSES)[number];
  /** Where the obstacle is. Default: the shard that returned this result. */
  readonly shard?: number;
  /** The slot that the shard does not serve. */
  readonly slot?: number;
  /** The name of a key that a member of a shared commit found locked. */
  readonly key?: string;
  /** That key is unlikely to be free soon. */
  readonly isStuck?: boolean;
}

export const LOCKED: Blocked = { kind: 'blocked', cause: 'locked' };

export type LookupResult =
  { readonly kind: 'found'; readonly record: KvRecord } | { readonly kind: 'missing' } | NotServing;

export interface ListRequest {
  /** Inclusive. */
  readonly start: Uint8Array;
  /** Exclusive, or null for no upper bound. */
  readonly end: Uint8Array | null;
  readonly limit: number;
  readonly maxBytes: number;
  readonly keysOnly: boolean;
  readonly reverse?: boolean | undefined;
  readonly folders?: Folders | undefined;
}

/** The limits of `ListRequest` apply to the keys that are listed instead of counted. It must not be reversed. */
export interface CountRequest extends ListRequest {
  /** A scan ends after about this many keys, or when `hasTime` returns false. */
  readonly maxKeys: number;
  readonly hasTime: () => boolean;
  /** Keys that expire by this Unix time are listed, so that the caller can decide whether they still exist. */
  readonly expiryMs: number;
}

/** One shard's page of a list, in the order requested. */
export interface ListPage {
  readonly items: readonly ListItem[];
  /** The slots this page covers. Pages of several shards may be merged only if they cover each slot exactly once. */
  readonly served: SlotRanges;
  /** The `start` of this shard's next page, or its `end` in a reverse list. Null at the end of the range. */
  readonly next: Buffer | null;
  /** In a count, the number of keys besides the items. All sort before `end`, and none expires by `expiryMs`. */
  readonly counted?: { readonly keys: number; readonly end: Buffer; readonly expiryMs: number } | undefined;
  /** How much was read but is not returned, if any. */
  readonly skippedBytes?: number | undefined;
}
