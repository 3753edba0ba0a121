/** The commands on hashes and sets. */
import type { CollectionType } from '../../../api/format/collection-codec.js';
import { checkValueBytes, type Workspace } from '../keyspace/workspace.js';
import { Glob } from '../protocol/glob.js';
import { type Bytes, CommandError, OK, type Reply } from '../protocol/reply.js';
import { addIntegers, arityError, integer, keyword, scanCursor, scanOptions } from './arguments.js';
import { type Args, type Command, defineCommands } from './definition.js';
import { addLongDoubles, costOf, longDouble } from './long-double.js';

type Items = ReadonlyMap<Bytes, Bytes>;

/** Stores all items, or none if they do not fit. Returns the number of new ones. */
function store(db: Workspace, key: Bytes, type: CollectionType, items: Items): number {
  const collection = db.collection(key, type);
  const { size } = collection.items;
  let { bytes } = collection;
  for (const [field, value] of items) bytes += collection.growth(field, value);
  checkValueBytes(bytes, db.valueBytes, type);
  for (const [field, value] of items) collection.set(field, value);
  const added = collection.items.size - size;
  if (type === 'hash' || added > 0) db.update(key, collection);
  return added;
}

function storeFields(db: Workspace, args: Args): number {
  if (args.length % 2 === 1) throw arityError(keyword(args[0]!));
  const fields = new Map<Bytes, Bytes>();
  for (let at = 2; at < args.length; at += 2) fields.set(args[at]!, args[at + 1]!);
  return store(db, args[1]!, 'hash', fields);
}

const storeField = (db: Workspace, [, key, field]: Args, value: Bytes): number =>
  store(db, key!, 'hash', new Map([[field!, value]]));

const fieldOf = (db: Workspace, [, key, field]: Args): Bytes | undefined =>
  db.collection(key!, 'hash').items.get(field!);

const reading =
  (type: CollectionType) =>
  (name: string, arity: number, read: (items: Items, args: Args) => Reply): Omit<Command, 'family'> => ({
    name,
    arity,
    access: 'read',
    run: (db, args) => read(db.collection(args[1]!, type).items, args.slice(2)),
  });
const [readingHash, readingSet] = [reading('hash'), reading('set')];

const removing = (name: string, type: CollectionType): Omit<Command, 'family'> => ({
  name,
  arity: -3,
  access: 'readwrite',
  run(db, [, key, ...fields]) {
    const collection = db.collection(key!, type);
    const removed = fields.filter((field) => collection.delete(field)).length;
    if (removed > 0) db.update(key!, collection);
    return removed;
  },
});

/** The first call returns everything, as Valkey's does for a small collection: each call would read the whole value. */
const scanning = (name: string, type: CollectionType): Omit<Command, 'family'> => ({
  name,
  arity: -3,
  access: 'read',
  run(db, [, key, cursor, ...options]) {
    scanCursor(cursor!);
    const { items, bytes } = db.collection(key!, type);
    if (items.size === 0) return ['0', []];
    const { pattern, hasValues } = scanOptions(options, type);
    const glob = new Glob(pattern ?? '*');
    db.charge((bytes * (pattern?.length ?? 0)) / 16);
    const found: Bytes[] = [];
    for (const [field, value] of items) if (glob.matches(field)) found.push(...(hasValues ? [field, value] : [field]));
    return ['0', found];
  },
});

export const HASH_COMMANDS = defineCommands('hash', [
  { name: 'hset', arity: -4, access: 'readwrite', run: storeFields },
  {
    name: 'hmset',
    arity: -4,
    access: 'readwrite',
    run(db, args) {
      storeFields(db, args);
      return OK;
    },
  },
  {
    name: 'hsetnx',
    arity: 4,
    access: 'readwrite',
    run: (db, args) => (fieldOf(db, args) === undefined ? storeField(db, args, args[3]!) : 0),
  },
  readingHash('hget', 3, (items, [field]) => items.get(field!) ?? null),
  readingHash('hmget', -3, (items, fields) => fields.map((field) => items.get(field) ?? null)),
  { name: 'hgetall', arity: 2, access: 'read', run: (db, [, key]) => ({ map: db.collection(key!, 'hash').flatten() }) },
  removing('hdel', 'hash'),
  readingHash('hexists', 3, (items, [field]) => Number(items.has(field!))),
  readingHash('hlen', 2, (items) => items.size),
  readingHash('hkeys', 2, (items) => [...items.keys()]),
  readingHash('hvals', 2, (items) => [...items.values()]),
  readingHash('hstrlen', 3, (items, [field]) => items.get(field!)?.length ?? 0),
  {
    name: 'hincrby',
    arity: 4,
    access: 'readwrite',
    run(db, args) {
      const by = integer(args[3]!);
      const sum = addIntegers(integer(fieldOf(db, args) ?? '0', 'ERR hash value is not an integer'), by);
      storeField(db, args, String(sum));
      return sum;
    },
  },
  {
    name: 'hincrbyfloat',
    arity: 4,
    access: 'readwrite',
    run(db, args) {
      const by = longDouble(args[3]!);
      if (by === 'infinite') throw new CommandError('ERR value is NaN or Infinity');
      const old = longDouble(fieldOf(db, args) ?? '0', 'ERR hash value is not a float');
      db.charge(costOf(old) + costOf(by));
      const sum = addLongDoubles(old, by);
      storeField(db, args, sum);
      return sum;
    },
  },
  scanning('hscan', 'hash'),
]);

export const SET_COMMANDS = defineCommands('set', [
  {
    name: 'sadd',
    arity: -3,
    access: 'readwrite',
    run: (db, [, key, ...members]) => store(db, key!, 'set', new Map(members.map((member) => [member, '']))),
  },
  removing('srem', 'set'),
  readingSet('smembers', 2, (items) => ({ set: [...items.keys()] })),
  readingSet('sismember', 3, (items, [member]) => Number(items.has(member!))),
  readingSet('smismember', -3, (items, members) => members.map((member) => Number(items.has(member)))),
  readingSet('scard', 2, (items) => items.size),
  scanning('sscan', 'set'),
]);
