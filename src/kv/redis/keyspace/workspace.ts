/**
 * What commands run against: a snapshot of some keys, and a buffer of writes on top of it. It does no I/O, so it also
 * works in the thread that runs scripts. See docs/design/redis.md.
 */

import { COLLECTION_CONTENT_TYPES, type CollectionType, collectionTypeOf } from '../../api/format/collection-codec.ts';
import type { Expiry, Message } from '../../api/index.ts';
import { MAX_DURATION_MS, MAX_KEY_BYTES, MAX_STEP_KEYS } from '../../api/limits/cluster-limits.ts';
import { databasePrefix } from '../../api/redis/redis-keys.ts';
import { type Bytes, CommandError, ELEMENT_BYTES, type ErrorReply } from '../protocol/reply.ts';
import {
  type Collection,
  type CollectionOf,
  decodeCollection,
  emptyCollection,
  encodeCollection,
  forgetCollection,
} from './collection.ts';
import { checkValueBytes, MAX_STEP_MEMBERS, stepBytesMax, tooManyKeys, tooManyWrittenBytes } from './limits.ts';

/** A key as it was read from the store. */
export interface Stored {
  /** Undefined if it was not fetched. */
  readonly value: Bytes | undefined;
  readonly bytes: number;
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
  /** Determines the random picks of commands such as SPOP. */
  readonly seed?: number;
  /** The subscribers of the channels that scripts publish on, by `audienceOf`, as far as they have been counted. */
  readonly receivers?: ReadonlyMap<Bytes, number> | undefined;
}

/** Returns the total size of a snapshot's values. It visits every key. */
export function fetchedBytes(keys: Snapshot['keys']): number {
  let bytes = 0;
  for (const stored of keys.values()) bytes += stored?.value?.length ?? 0;
  return bytes;
}

/** Returns by how much a snapshot's values exceed `stepBytesMax`. The limits on replies and on Lua grow with that. */
export const excessOf = (bytes: number, valueBytes: number): number => Math.max(0, bytes - stepBytesMax(valueBytes));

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
/** The time is checked after this much work, which takes a few milliseconds. Ordinary commands never get there. */
const CHECKED_COST_BYTES = 65_536;
/** The failure of a run that has taken too long for the event loop. No client sees it: the run is repeated in a thread. */
export const INTERRUPTED: ErrorReply = { error: 'ERR interrupted' };

export const STRING_CONTENT_TYPE = 'application/octet-stream';
const WRONG_TYPE = 'WRONGTYPE Operation against a key holding the wrong kind of value';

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

interface KeyState {
  readonly name: Bytes;
  /** The key in the snapshot. Undefined if no command has read it there, so that the commit need not compare it. */
  stored: Stored | null | undefined;
  /** Undefined if the snapshot lacks it. A stored collection is decoded on first use. */
  value: Value | null | undefined;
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
   * The names that were read but are not in the snapshot, or not with their values. They count as absent or empty, so
   * that one run finds most of them. The results of such a run are void.
   */
  readonly missing = new Set<Bytes>();
  /** The missing names whose values are needed. */
  readonly missingValues = new Set<Bytes>();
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
  readonly #isOverdue: (() => boolean) | undefined;
  #uncheckedBytes = 0;
  #writtenBytes = 0;
  #decodedBytes = 0;
  #decodedMembers = 0;
  #use: 'read' | 'write' = 'read';
  #seed: number;

  /** @param isOverdue if given, the run fails with `INTERRUPTED` once it returns true, or at a huge collection */
  constructor({ keys, nowMs, valueBytes, receivers, seed = 0 }: Snapshot, isOverdue?: () => boolean) {
    this.#isOverdue = isOverdue;
    this.#seed = seed;
    this.#receivers = receivers;
    this.#snapshot = keys;
    this.nowMs = nowMs;
    this.valueBytes = valueBytes;
    this.costBytesMax =
      4 * stepBytesMax(valueBytes) + 2 * ELEMENT_BYTES * keys.size + excessOf(fetchedBytes(keys), valueBytes);
  }

  typeOf(key: Bytes): CollectionType | 'string' | 'none' {
    const { value, contentType } = this.#read(key);
    return value === null ? 'none' : (collectionTypeOf(contentType) ?? 'string');
  }

  exists(key: Bytes): boolean {
    return this.#read(key).value !== null;
  }

  isCollection(key: Bytes): boolean {
    return collectionTypeOf(this.#read(key).contentType) !== null;
  }

  /** Returns the size of the stored value, without needing the value itself. */
  sizeOf(key: Bytes): number {
    const { value, stored } = this.#read(key);
    return value === undefined ? stored!.bytes : bytesOf(value ?? '');
  }

  /** @throws CommandError if the key has another type */
  stringLength(key: Bytes): number {
    if (this.isCollection(key)) throw new CommandError(WRONG_TYPE);
    return this.sizeOf(key);
  }

  /** @throws CommandError if the key has another type */
  string(key: Bytes): Bytes | null {
    const state = this.#read(key);
    if (collectionTypeOf(state.contentType) !== null) throw new CommandError(WRONG_TYPE);
    return this.#valueOf(state) as Bytes | null;
  }

  /**
   * Returns an empty collection if the key is absent. Pass it to `update` after changing it.
   * @throws CommandError if the key has another type
   */
  collection<T extends CollectionType>(key: Bytes, type: T): CollectionOf<T> {
    const state = this.#read(key);
    if (state.value !== null && collectionTypeOf(state.contentType) !== type) throw new CommandError(WRONG_TYPE);
    const value = this.#valueOf(state) || emptyCollection(type);
    if (typeof value !== 'string') return value as CollectionOf<T>;
    this.progress(value.length);
    state.value = decodeCollection(state.name, value, type, this.#isOverdue && (() => this.fail(INTERRUPTED)));
    // Short members take many times their size in memory, so the limit on the bytes that a step reads is not enough.
    this.#decodedBytes += value.length;
    this.#decodedMembers += state.value.size;
    if (this.#decodedMembers > MAX_STEP_MEMBERS && this.#decodedBytes > stepBytesMax(this.valueBytes))
      this.fail({
        error: `ERR too much data: the limit for the collections of one atomic step is ${MAX_STEP_MEMBERS} members; nothing was applied`,
      });
    return state.value as CollectionOf<T>;
  }

  /** Makes the next snapshot include the key, if this one does not. */
  prefetch(key: Bytes, needsValue: boolean): void {
    const state = this.#read(key);
    if (needsValue) this.#valueOf(state);
  }

  /** Returns a number in [0, 1), from a Weyl sequence with the finalizer of MurmurHash3. */
  random(): number {
    this.#seed = (this.#seed + 0x9e3779b9) | 0;
    let mixed = Math.imul(this.#seed ^ (this.#seed >>> 16), 0x85ebca6b);
    mixed = Math.imul(mixed ^ (mixed >>> 13), 0xc2b2ae35);
    return ((mixed ^ (mixed >>> 16)) >>> 0) / 2 ** 32;
  }

  /** Returns null if the key is absent or never expires. */
  deadline(key: Bytes): Deadline | null {
    return this.#read(key).deadline;
  }

  /** Replaces a key without reading it. An empty collection or a deadline in the past deletes it. */
  set(key: Bytes, value: Value, deadline: Deadline | null): void {
    checkValueBytes(bytesOf(value), this.valueBytes);
    const state = this.#stateOf(nameOf(this.database, key));
    if (typeof value === 'string') this.#write(state, value, STRING_CONTENT_TYPE);
    else this.#writeCollection(state, value);
    this.#expire(state, deadline);
  }

  /** Changes a key's value, and keeps its expiry or lease. An empty collection deletes it. */
  update(key: Bytes, value: Value): void {
    const state = this.#read(key);
    if (typeof value !== 'string') return this.#writeCollection(state, value);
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
    const source = this.#read(from);
    const { contentType, deadline } = source;
    const value = this.#valueOf(source);
    forgetCollection(source.name, value);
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

  /** Counts work that can be large compared with the request. Call it first, also if the work may end in an error. */
  charge(bytes: number): void {
    // Rounded, because what is left of the limit is passed to the Lua engine, which accepts only integers.
    this.costBytes += Math.ceil(bytes);
    if (this.costBytes <= this.costBytesMax) return this.progress(bytes);
    const limit = `the limit for the replies and work of one atomic step is ${this.costBytesMax} bytes`;
    this.fail({ error: `ERR too much work: ${limit}; nothing was applied` });
  }

  /** Like `charge`, for work that another limit bounds, such as that on requests. It only lets the run be interrupted. */
  progress(bytes: number): void {
    this.#uncheckedBytes += bytes;
    if (this.#uncheckedBytes < CHECKED_COST_BYTES) return;
    this.#uncheckedBytes = 0;
    if (this.#isOverdue?.()) this.fail(INTERRUPTED);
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
          value: typeof value === 'string' ? value : encodeCollection(name, value!),
          contentType,
          expiry,
        });
    }
    return writes;
  }

  #read(key: Bytes): KeyState {
    return this.#load(nameOf(this.database, key));
  }

  #valueOf({ name, value, hasNewValue }: KeyState): Value | null {
    if (value === undefined) this.missing.add(name);
    if (!hasNewValue && this.missing.has(name)) this.missingValues.add(name);
    return value === undefined ? '' : value;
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
    this.progress(ELEMENT_BYTES);
    let state = this.#states.get(name);
    if (state !== undefined) return state;
    this.#checkKeys(this.#use, this.#states.size + 1);
    state = {
      name,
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

  #checkKeys(use: 'read' | 'write', keys = this.#states.size): void {
    this.#use = use;
    if (keys > MAX_STEP_KEYS[use]) this.fail(tooManyKeys(use));
  }

  #writeCollection(state: KeyState, collection: Collection): void {
    forgetCollection(state.name, collection);
    if (collection.size === 0) this.#write(state, null, '');
    else this.#write(state, collection, COLLECTION_CONTENT_TYPES[collection.type]);
  }

  #write(state: KeyState, value: Value | null, contentType: string): void {
    this.#checkKeys('write');
    const bytes = value === null ? 0 : bytesOf(value);
    this.#writtenBytes += bytes - state.writtenBytes;
    if (this.#writtenBytes > stepBytesMax(this.valueBytes, this.#states.size, 'write'))
      this.fail(tooManyWrittenBytes(this.valueBytes));
    state.writtenBytes = bytes;
    state.value = value;
    state.contentType = contentType;
    state.hasNewValue = true;
    if (value === null) this.#expire(state, null);
  }

  #expire(state: KeyState, deadline: Deadline | null): void {
    if (deadline !== null && deadline.atMs <= this.nowMs) return this.#write(state, null, '');
    this.#checkKeys('write');
    state.deadline = deadline;
    state.hasNewDeadline = true;
  }

  /** Fails the whole step. */
  fail(failure: ErrorReply): never {
    this.failure ??= failure;
    throw new CommandError(failure);
  }
}

export const KEPT_EXPIRY: Expiry = { ttlMs: 0, keepsExpiry: true };
