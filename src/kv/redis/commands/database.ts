/** The commands on whole databases. They work on the part that the token may use, and are not atomic. */

import { createHash } from 'node:crypto';
import { type Access, toWrite } from '../../api/auth/access.ts';
import { isProtectedKey } from '../../api/errors.ts';
import { collectionTypeOf } from '../../api/format/collection-codec.ts';
import type { ApiError, KeyRevision, ListedItem } from '../../api/index.ts';
import { UNLIMITED, workOf } from '../../api/limits/allowance.ts';
import { MAX_BATCH_OPS } from '../../api/limits/cluster-limits.ts';
import { databasePrefix, REDIS_DATABASES } from '../../api/redis/redis-keys.ts';
import { grantedPrefixes, prefixRange } from '../keyspace/grants.ts';
import { KeyWalk } from '../keyspace/key-walk.ts';
import { Glob } from '../protocol/glob.ts';
import {
  type Bytes,
  CommandError,
  ELEMENT_BYTES,
  errorReply,
  OK,
  partialDeletion,
  type Reply,
  replyOf,
} from '../protocol/reply.ts';
import { keyword, scanCursor, scanOptions, syntaxError } from './arguments.ts';
import { type Args, defineCommands, runInTurn, type ServeContext, type Session } from './definition.ts';

/** With smaller pages, most of what each shard returns would be read again. */
const PAGE_KEYS = 10_000;
const MAX_KEYS_REPLY_BYTES = 16 * 1_048_576;
/** One call of SCAN ends after the page that reaches one of these limits. */
const MAX_PER_SCAN = { keys: 100_000, replyBytes: 1_048_576 } as const;
/** Each call of SCAN reads all shards. To need fewer calls, COUNT is raised to this share of the keys seen so far. */
const SCAN_GROWTH = { share: 1 / 8, keysMax: 1_000 } as const;
/** Pattern matching can yield to other clients after this many steps, which take about a millisecond. */
const SLICE_STEPS = 250_000;

/** FLUSHALL takes these one by one. Their common prefix would also cover keys that are in none, such as `redis/config`. */
const ALL_DATABASES = Array.from({ length: REDIS_DATABASES }, (_, database) => database);

/** A list returns an expired key, with the least possible TTL, until its deletion has committed. */
const isLive = ({ expiresInMs }: ListedItem): boolean => expiresInMs !== 1;

/**
 * Walks over the granted keys with one of the prefixes. The token can lose its access meanwhile, so each page is checked.
 * @param within sorted prefixes of stored names, which include the database
 */
function walkOf(session: Session, access: Access, within: readonly Bytes[], from?: Bytes): KeyWalk {
  const prefixes = within.flatMap((prefix) => grantedPrefixes(session.caller.principal, access, prefix));
  return new KeyWalk(session.node.kv, prefixes, (keys) => session.check([{ access, keys }]), from);
}

/** Collects the keys of a reply. */
class Matches {
  readonly keys: Bytes[] = [];
  bytes = 0;
  readonly #glob: Glob;
  readonly #type: string | null;
  readonly #prefixBytes: number;
  readonly #context: ServeContext;
  readonly #memory;

  constructor(database: number, glob: Glob, type: string | null, context: ServeContext) {
    this.#glob = glob;
    this.#type = type;
    this.#prefixBytes = databasePrefix(database).length;
    this.#context = context;
    this.#memory = (context.allowance ?? UNLIMITED).reservation('redis keys');
  }

  /** @throws CommandError if there is no memory for them */
  async add(items: readonly ListedItem[]): Promise<void> {
    const pageBytes = items.reduce((sum, { key }) => sum + key.length + ELEMENT_BYTES, 0);
    // The keys exist once more when the reply is encoded.
    if (!this.#memory.trySet(2 * (this.bytes + pageBytes))) throw new CommandError(errorReply(this.#memory.rejection));
    for (let at = 0; at < items.length && !this.#context.isCancelled?.();)
      at = await runInTurn(this.#context, () => this.#addSlice(items, at));
  }

  /** Returns where the next slice begins. */
  #addSlice(items: readonly ListedItem[], start: number): number {
    let at = start;
    for (let steps = 0; at < items.length && steps < SLICE_STEPS; at++) {
      const item = items[at]!;
      const key = item.key.toString('latin1', this.#prefixBytes);
      steps += ELEMENT_BYTES + key.length * (1 + this.#glob.complexity);
      const hasType = this.#type === null || this.#type === (collectionTypeOf(item.contentType) ?? 'string');
      if (!hasType || !isLive(item) || !this.#glob.matches(key)) continue;
      this.keys.push(key);
      this.bytes += key.length + ELEMENT_BYTES;
    }
    return at;
  }
}

/** Hashes a scan's state to a cursor: below 2^53, since some clients keep it in a double, and never 0, the end. */
const cursorOf = (state: string): number =>
  Number(createHash('sha256').update(state).digest().readBigUInt64BE() >> 11n) || 1;

async function scan(session: Session, args: Args, context: ServeContext): Promise<Reply> {
  const cursor = scanCursor(args[1]!);
  const { pattern, count, type } = scanOptions(args.slice(2), 'database');
  const glob = new Glob(pattern ?? '*');
  const { database, caller, node } = session;
  // A position is a key, which another token must not learn.
  const owner = `${caller.idempotencyScope} ${database}`;
  // An unknown cursor starts over. That repeats keys, which SCAN may do, but skips none.
  const state = (cursor === 0n ? null : await node.kv.cursors.find(`${owner} ${cursor}`)) ?? '[0,""]';
  const [before, from] = JSON.parse(state) as [number, Bytes];
  const walk = walkOf(session, 'read', [databasePrefix(database) + glob.prefix], from);
  const matches = new Matches(database, glob, type, context);
  const grown = Math.min(SCAN_GROWTH.keysMax, Math.floor(before * SCAN_GROWTH.share));
  const wanted = Math.min(MAX_PER_SCAN.keys, Math.max(count, grown));
  let seen = 0;
  while (walk.position !== null && seen < wanted && matches.bytes < MAX_PER_SCAN.replyBytes) {
    const items = await walk.next(Math.min(PAGE_KEYS, wanted - seen), context);
    await matches.add(items);
    seen += Math.max(1, items.length);
  }
  if (walk.position === null) return ['0', matches.keys];
  const nextState = JSON.stringify([before + seen, walk.position]);
  const next = cursorOf(nextState);
  node.kv.cursors.save(`${owner} ${next}`, nextState, (context.allowance ?? UNLIMITED).client);
  return [String(next), matches.keys];
}

async function keys(session: Session, [, pattern]: Args, context: ServeContext): Promise<Reply> {
  const glob = new Glob(pattern!);
  const matches = new Matches(session.database, glob, null, context);
  const walk = walkOf(session, 'read', [databasePrefix(session.database) + glob.prefix]);
  while (walk.position !== null) {
    await matches.add(await walk.next(PAGE_KEYS, context));
    if (matches.bytes > MAX_KEYS_REPLY_BYTES)
      throw new CommandError(`ERR too many keys: the limit for the reply is ${MAX_KEYS_REPLY_BYTES} bytes; use SCAN`);
  }
  return matches.keys;
}

async function countKeys(session: Session, _args: Args, context: ServeContext): Promise<Reply> {
  let count = 0;
  for (const walk = walkOf(session, 'read', [databasePrefix(session.database)]); walk.position !== null;) {
    const { items, counted = 0 } = await walk.nextPage({ limit: PAGE_KEYS, isCount: true }, context);
    count += counted + items.filter(isLive).length;
  }
  return count;
}

/**
 * Repeats the deletions that fail, as long as others succeed. Returns the error otherwise, which is that of a protected
 * key only if nothing else is left.
 */
async function deleteAll(
  { node }: Session,
  keys: readonly KeyRevision[],
  context: ServeContext,
): Promise<ApiError | null> {
  for (let wanted = keys; wanted.length > 0;) {
    const { left } = await node.kv.deleteListed(wanted, context);
    const errors = left.map(({ error }) => error);
    if (left.length === wanted.length) return errors.find((error) => !isProtectedKey(error)) ?? errors[0]!;
    // Deletions on an unreachable shard have waited for the whole timeout, and would only do so again.
    const unreachable = node.kv.unreachableShards().map((shard) => `s${shard}`);
    const outage = errors.find(({ shard = '' }) => unreachable.includes(shard));
    if (outage !== undefined) return outage;
    wanted = left;
  }
  return null;
}

/**
 * Passes over the keys once. Starting each page at the first key would never end while other clients write. A held lock
 * or a log's counter cannot be deleted, and is reported after all other keys are gone.
 */
async function deleteKeys(session: Session, walk: KeyWalk, context: ServeContext): Promise<void> {
  const allowance = context.allowance ?? UNLIMITED;
  const [memory, work] = [allowance.reservation('redis keys'), allowance.work('redis flush')];
  let protectedKey: ApiError | undefined;
  while (walk.position !== null) {
    const listed = (await walk.next(PAGE_KEYS, context)).map(({ key, revision }) => ({ key, revision }));
    if (!memory.trySet(listed.reduce((sum, { key }) => sum + key.length + 4 * ELEMENT_BYTES, 0)))
      throw new CommandError(errorReply(memory.rejection));
    while (listed.length > 0 && !context.isCancelled?.()) {
      const batch = listed.splice(0, MAX_BATCH_OPS);
      const hasRoom = await work.reserve(workOf(batch.length, 0), context.timeoutMs / 2);
      session.check(batch.map(({ key }) => toWrite(key)));
      allowance.countOperations(batch.length);
      const error = hasRoom ? await deleteAll(session, batch, context) : work.rejection;
      work.set(0);
      if (error !== null && isProtectedKey(error)) protectedKey ??= error;
      else if (error !== null) throw new CommandError(errorReply(error));
    }
  }
  if (protectedKey !== undefined) throw new CommandError(errorReply(protectedKey));
}

/** ASYNC waits too: in Valkey it only defers freeing the memory, and the keys are gone when it replies. */
async function flush(
  databases: readonly number[],
  session: Session,
  args: Args,
  context: ServeContext,
): Promise<Reply> {
  if (args.length > 2 || !['sync', 'async'].includes(keyword(args[1] ?? 'sync'))) throw syntaxError();
  const walk = walkOf(session, 'readwrite', databases.map(databasePrefix).sort());
  // Deny a token that may delete nothing here. OK would make its client believe that the database is empty.
  if (walk.position === null) session.check([toWrite(prefixRange(databasePrefix(session.database)))]);
  const refusal = await session.node.kv.checkDeletable(walk.ranges, context.timeoutMs);
  if (refusal !== null) return errorReply(refusal);
  try {
    await deleteKeys(session, walk, context);
  } catch (error) {
    return partialDeletion(replyOf(error));
  }
  return OK;
}

export const DATABASE_COMMANDS = defineCommands('generic', [
  { name: 'scan', arity: -2, isDatabaseWide: true, serve: scan },
  { name: 'keys', arity: 2, isDatabaseWide: true, serve: keys },
  { name: 'dbsize', arity: 1, isDatabaseWide: true, serve: countKeys },
  {
    name: 'flushdb',
    arity: -1,
    isDatabaseWide: true,
    serve: (session, ...rest) => flush([session.database], session, ...rest),
  },
  { name: 'flushall', arity: -1, isDatabaseWide: true, serve: (...call) => flush(ALL_DATABASES, ...call) },
]);
