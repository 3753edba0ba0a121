/**
 * What commands run against: a snapshot of some keys, and a buffer of writes on top of it. It does no I/O, so it also
 * works in the thread that runs scripts. See docs/design/redis.md.
 */

import {
  COLLECTION_CONTENT_TYPES,
  type CollectionType,
  collectionTypeOf,
} from '../../../api/format/collection-codec.js';
import type { Expiry, Message } from '../../../api/index.js';
import {
  MAX_DURATION_MS,
  MAX_KEY_BYTES,
  MAX_TXN_KEYS,
  MAX_TXN_RESULT_BYTES,
} from '../../../api/limits/cluster-limits.js';
import { databasePrefix } from '../../../api/redis/redis-keys.js';
import { type Bytes, CommandError, type ErrorReply } from '../protocol/reply.js';
import { Collection } from './collection.js';

/** A key as it was read from the store. */
export interface Stored {
  readonly value: Bytes;
  readonly contentType: string;
  readonly revision: number;
  /** Unix time, or null if it never expires. */
  readonly expiresAtMs: number | null;
}

/** The state of some keys at one instant, by *name*: the key with its database's prefix. Null if a key is absent. */
export interface Snapshot {
  readonly keys: ReadonlyMap<Bytes, Stored | null>;
  /** Unix time. It stands still while commands run. */
  readonly nowMs: number;
  /** The node's limit on a value. */
  readonly valueBytes: number;
  /** The subscribers of the channels that scripts publish on, by `audienceOf`, as far as they have been counted. */
  readonly receivers?: ReadonlyMap<Bytes, number> | undefined;
}

export const audienceOf = ({ database, channel }: Message): Bytes => `${database} ${channel}`;

export type Write = { readonly name: Bytes } & (
  | { readonly kind: 'put'; readonly value: Bytes; readonly contentType: string; readonly expiry: Expiry }
  | { readonly kind: 'touch'; readonly expiry: Expiry }
  | { readonly kind: 'delete' }
);

export type Value = Bytes | Collection;

/** When a key expires. */
export interface Deadline {
  /** Unix time. */
  readonly atMs: number;
  /** The client gave a TTL. It is committed as one, so that a wrong clock on this node cannot shorten it. */
  readonly isRelative: boolean;
}

/** What a message costs besides its content, until every node has it. */
const MESSAGE_BYTES = 512;

export const STRING_CONTENT_TYPE = 'application/octet-stream';
const WRONG_TYPE = 'WRONGTYPE Operation against a key holding the wrong kind of value';
export const TOO_MANY_KEYS: ErrorReply = {
  error: `ERR too many keys: the limit for one atomic step is ${MAX_TXN_KEYS}; nothing was applied`,
};

/** The limit on the values that one atomic step reads, and on those that it writes. */
export const stepBytesMax = (valueBytes: number): number => Math.max(MAX_TXN_RESULT_BYTES, valueBytes);

export const tooManyBytes = (valueBytes: number): ErrorReply => ({
  error: `ERR too much data: the limit for one atomic step is ${stepBytesMax(valueBytes)} bytes; nothing was applied`,
});

/** @throws CommandError if the key is too long */
export function nameOf(database: number, key: Bytes): Bytes {
  const prefix = databasePrefix(database);
  if (prefix.length + key.length <= MAX_KEY_BYTES) return prefix + key;
  throw new CommandError(`ERR key too long: the limit is ${MAX_KEY_BYTES - prefix.length} bytes`);
}

/** Converts a deadline for the store. */
export function expiryOf(deadline: Deadline | null, nowMs: number): Expiry {
  if (deadline === null) return { ttlMs: 0 };
  const ttlMs = deadline.atMs - nowMs;
  return deadline.isRelative && ttlMs <= MAX_DURATION_MS ? { ttlMs } : { ttlMs: 0, expiresAtMs: deadline.atMs };
}

/** @throws CommandError if a value of this size cannot be stored */
export function checkValueBytes(bytes: number, valueBytes: number, type: CollectionType | 'string' = 'string'): void {
  if (bytes > valueBytes) throw new CommandError(`ERR ${type} exceeds maximum allowed size (${valueBytes} bytes)`);
}

interface KeyState {
  /** The key in the snapshot. Undefined if no command has read it there, so that the commit need not compare it. */
  stored: Stored | null | undefined;
  /** A stored collection is decoded on first use. */
  value: Value | null;
  contentType: string;
  deadline: Deadline | null;
  hasNewValue: boolean;
  hasNewDeadline: boolean;
  writtenBytes: number;
}

const bytesOf = (value: Value): number => (typeof value === 'string' ? value.length : value.bytes);

export class Workspace {
  readonly nowMs: number;
  readonly valueBytes: number;
  /** The database of the keys that commands pass. */
  database = 0;
  /**
   * The names that were read but are not in the snapshot. They count as absent, so that one run finds most of them. The
   * results of such a run are void.
   */
  readonly missing = new Set<Bytes>();
  /** The messages of the current command. `runStep` moves them to the step's result. */
  readonly messages: Message[] = [];
  /** Set once a limit on all commands together is exceeded. A script cannot catch that. */
  failure: ErrorReply | null = null;
  /** The work of the commands so far. The unit is the work of encoding one byte of a reply. */
  costBytes = 0;
  costBytesMax: number;
  readonly #snapshot: Snapshot['keys'];
  readonly #receivers: Snapshot['receivers'];
  readonly #states = new Map<Bytes, KeyState>();
  #writtenBytes = 0;

  constructor({ keys, nowMs, valueBytes, receivers }: Snapshot) {
    this.#receivers = receivers;
    this.#snapshot = keys;
    this.nowMs = nowMs;
    this.valueBytes = valueBytes;
    this.costBytesMax = 4 * stepBytesMax(valueBytes);
  }

  typeOf(key: Bytes): CollectionType | 'string' | 'none' {
    const { value, contentType } = this.#read(key);
    return value === null ? 'none' : (collectionTypeOf(contentType) ?? 'string');
  }

  exists(key: Bytes): boolean {
    return this.#read(key).value !== null;
  }

  /** @throws CommandError if the key has another type */
  string(key: Bytes): Bytes | null {
    const { value, contentType } = this.#read(key);
    if (value === null || (typeof value === 'string' && collectionTypeOf(contentType) === null)) return value;
    throw new CommandError(WRONG_TYPE);
  }

  /**
   * Returns an empty collection if the key is absent. Pass it to `update` after changing it.
   * @throws CommandError if the key has another type
   */
  collection(key: Bytes, type: CollectionType): Collection {
    const state = this.#read(key);
    if (state.value === null) return new Collection(type);
    if (collectionTypeOf(state.contentType) !== type) throw new CommandError(WRONG_TYPE);
    if (typeof state.value === 'string') state.value = Collection.decode(state.value, type);
    return state.value;
  }

  /** Returns null if the key is absent or never expires. */
  deadline(key: Bytes): Deadline | null {
    return this.#read(key).deadline;
  }

  /** Replaces a key without reading it. A deadline in the past deletes it. */
  set(key: Bytes, value: Bytes, deadline: Deadline | null): void {
    checkValueBytes(value.length, this.valueBytes);
    const state = this.#stateOf(nameOf(this.database, key));
    this.#write(state, value, STRING_CONTENT_TYPE);
    this.#expire(state, deadline);
  }

  /** Changes a key's value, and keeps its expiry or lease. An empty collection deletes it. */
  update(key: Bytes, value: Value): void {
    const state = this.#read(key);
    if (typeof value !== 'string') {
      this.#write(state, value.items.size === 0 ? null : value, COLLECTION_CONTENT_TYPES[value.type]);
      return;
    }
    checkValueBytes(value.length, this.valueBytes);
    // Copying is much faster than encoding a reply.
    this.charge(value.length / 16);
    const isString = state.value !== null && collectionTypeOf(state.contentType) === null;
    this.#write(state, value, isString ? state.contentType : STRING_CONTENT_TYPE);
  }

  /** The key must exist. A deadline in the past deletes it. */
  expire(key: Bytes, deadline: Deadline | null): void {
    this.#expire(this.#read(key), deadline);
  }

  /** Returns false if the key is absent. */
  delete(key: Bytes): boolean {
    const state = this.#read(key);
    if (state.value === null) return false;
    this.#write(state, null, '');
    return true;
  }

  /** `from` must exist and differ from `to`. */
  rename(from: Bytes, to: Bytes): void {
    const { value, contentType, deadline } = this.#read(from);
    const target = this.#stateOf(nameOf(this.database, to));
    this.delete(from);
    this.#write(target, value, contentType);
    target.deadline = deadline;
    target.hasNewDeadline = true;
  }

  /** Returns the expected number of receivers. */
  publish(channel: Bytes, payload: Bytes): number {
    this.charge(MESSAGE_BYTES + channel.length + payload.length);
    const message = { database: this.database, channel, payload };
    this.messages.push(message);
    return this.#receivers?.get(audienceOf(message)) ?? 0;
  }

  /** Returns the key's revision, which is 0 if it is absent, or null if it has been written here. */
  revisionOf(name: Bytes): number | null {
    const state = this.#load(name);
    return state.hasNewValue || state.hasNewDeadline ? null : (state.stored?.revision ?? 0);
  }

  /** Counts work, preferably before it is done. */
  charge(bytes: number): void {
    // Rounded, because what is left of the limit is passed to the Lua engine, which accepts only integers.
    this.costBytes += Math.ceil(bytes);
    if (this.costBytes <= this.costBytesMax) return;
    const limit = `the limit for the replies and work of one atomic step is ${this.costBytesMax} bytes`;
    this.#fail({ error: `ERR too much work: ${limit}; nothing was applied` });
  }

  /** Returns the names on whose stored state the results depend. */
  reads(): Bytes[] {
    const names: Bytes[] = [];
    for (const [name, { stored }] of this.#states) if (stored !== undefined) names.push(name);
    return names;
  }

  /** Returns at most one write for each key. */
  writes(): Write[] {
    const writes: Write[] = [];
    for (const [name, { stored, value, contentType, deadline, hasNewValue, hasNewDeadline }] of this.#states) {
      if (!hasNewValue && !hasNewDeadline) continue;
      if (value === null) {
        if (stored !== null) writes.push({ kind: 'delete', name });
        continue;
      }
      // Writing the remaining TTL again would extend it by the time since the snapshot.
      const expiry: Expiry = hasNewDeadline || !stored ? expiryOf(deadline, this.nowMs) : KEPT_EXPIRY;
      if (!hasNewValue) writes.push({ kind: 'touch', name, expiry });
      else
        writes.push({
          kind: 'put',
          name,
          value: typeof value === 'string' ? value : value.encode(),
          contentType,
          expiry,
        });
    }
    return writes;
  }

  #read(key: Bytes): KeyState {
    return this.#load(nameOf(this.database, key));
  }

  #load(name: Bytes): KeyState {
    const state = this.#stateOf(name);
    if (state.stored !== undefined || state.hasNewValue) return state;
    const stored = this.#snapshot.get(name);
    if (stored === undefined) this.missing.add(name);
    state.stored = stored ?? null;
    if (!stored) return state;
    state.value = stored.value;
    state.contentType = stored.contentType;
    state.deadline = stored.expiresAtMs === null ? null : { atMs: stored.expiresAtMs, isRelative: false };
    return state;
  }

  #stateOf(name: Bytes): KeyState {
    let state = this.#states.get(name);
    if (state !== undefined) return state;
    if (this.#states.size === MAX_TXN_KEYS) this.#fail(TOO_MANY_KEYS);
    state = {
      stored: undefined,
      value: null,
      contentType: '',
      deadline: null,
      hasNewValue: false,
      hasNewDeadline: false,
      writtenBytes: 0,
    };
    this.#states.set(name, state);
    return state;
  }

  #write(state: KeyState, value: Value | null, contentType: string): void {
    const bytes = value === null ? 0 : bytesOf(value);
    this.#writtenBytes += bytes - state.writtenBytes;
    if (this.#writtenBytes > stepBytesMax(this.valueBytes)) this.#fail(tooManyBytes(this.valueBytes));
    state.writtenBytes = bytes;
    state.value = value;
    state.contentType = contentType;
    state.hasNewValue = true;
    if (value === null) this.#expire(state, null);
  }

  #expire(state: KeyState, deadline: Deadline | null): void {
    if (deadline !== null && deadline.atMs <= this.nowMs) return this.#write(state, null, '');
    state.deadline = deadline;
    state.hasNewDeadline = true;
  }

  #fail(failure: ErrorReply): never {
    this.failure ??= failure;
    throw new CommandError(failure);
  }
}

export const KEPT_EXPIRY: Expiry = { ttlMs: 0, keepsExpiry: true };
