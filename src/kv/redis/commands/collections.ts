/** The commands on hashes and sets, and what they share with those on sorted sets. */
import { type Hash, memberCost, type SortedSet } from '../keyspace/collection.ts';
import type { Workspace } from '../keyspace/workspace.ts';
import { formatNumber } from '../protocol/double.ts';
import { Glob } from '../protocol/glob.ts';
import { type Bytes, CommandError, ELEMENT_BYTES, OK, type Reply } from '../protocol/reply.ts';
import {
  addIntegers,
  arityError,
  atLeast,
  integer,
  keyword,
  negatable,
  scanCursor,
  scanOptions,
  syntaxError,
} from './arguments.ts';
import { type Args, defineCommands, reading, TWO_KEYS, writing } from './definition.ts';
import { addLongDoubles, longDouble } from './long-double.ts';

/** The types whose members are distinct. */
type KeyedType = 'hash' | 'set' | 'zset';

/** Stores members, or fields and values in turn: all, or none if they do not fit. Returns the number of new ones. */
function store(db: Workspace, key: Bytes, type: 'hash' | 'set', items: Args): number {
  const collection = db.collection(key, type);
  const { size } = collection;
  collection.add(db, items);
  if (type === 'hash' || collection.size > size) db.update(key, collection);
  return collection.size - size;
}

/** Returns how many of the members existed. */
export function remove(db: Workspace, key: Bytes, type: KeyedType, members: Args): number {
  const collection = db.collection(key, type);
  const { size } = collection;
  collection.delete(db, members);
  if (collection.size < size) db.update(key, collection);
  return size - collection.size;
}

function storeFields(db: Workspace, args: Args): number {
  if (args.length % 2 === 1) throw arityError(keyword(args[0]!));
  return store(db, args[1]!, 'hash', args.slice(2));
}

const storeField = (db: Workspace, [, key, field]: Args, value: Bytes): number =>
  store(db, key!, 'hash', [field!, value]);

const fieldOf = (db: Workspace, [, key, field]: Args): Bytes | undefined =>
  db.collection(key!, 'hash').items.get(field!);

/** Returns the value or the score of a member that exists. */
function textOf(db: Workspace, collection: Hash | SortedSet, member: Bytes): Bytes {
  db.charge(memberCost(member));
  return collection.type === 'zset' ? formatNumber(collection.items.get(member)!.score) : collection.items.get(member)!;
}

function allMembers(db: Workspace, collection: Hash | SortedSet): Bytes[] {
  db.charge(collection.size / 2);
  return collection.type === 'zset' ? collection.ranked.map(({ member }) => member) : [...collection.items.keys()];
}

/** Returns up to `count` distinct random members, or `-count` members that may repeat. */
function sample(db: Workspace, collection: Hash | SortedSet, count: number): Bytes[] {
  const members = allMembers(db, collection);
  if (count >= members.length || members.length === 0) return members;
  db.charge(ELEMENT_BYTES * Math.abs(count));
  return Array.from({ length: Math.abs(count) }, () => {
    const at = Math.floor(db.random() * members.length);
    if (count < 0) return members[at]!;
    [members[at], members[members.length - 1]] = [members.at(-1)!, members[at]!];
    return members.pop()!;
  });
}

function moveMember(db: Workspace, [, from, to, member]: Args): Reply {
  const { size, items } = db.collection(from!, 'set');
  // A destination of another type is an error even if the member is absent.
  if (size > 0) db.collection(to!, 'set');
  if (from === to || !items.has(member!)) return Number(items.has(member!));
  store(db, to!, 'set', [member!]);
  return remove(db, from!, 'set', [member!]);
}

const readingItems =
  (type: 'hash' | 'set') => (name: string, arity: number, read: (items: Hash['items'], args: Args) => Reply) =>
    reading(name, arity, (db, args) => read(db.collection(args[1]!, type).items, args.slice(2)));
const [readingHash, readingSet] = [readingItems('hash'), readingItems('set')];

export const removing = (name: string, type: KeyedType) =>
  writing(name, -3, (db, [, key, ...members]) => remove(db, key!, type, members));

/** @param valuesOption the option that adds the values or scores to the reply */
export const picking = (name: string, type: KeyedType, valuesOption?: string) =>
  reading(name, -2, (db, [, key, given, option, ...rest]) => {
    if (option !== undefined && valuesOption === undefined) throw syntaxError();
    const count = negatable(given ?? '1');
    if (option !== undefined && (keyword(option) !== valuesOption || rest.length > 0)) throw syntaxError();
    if (option !== undefined && Math.abs(count) >= 2 ** 62) throw new CommandError('ERR value is out of range');
    const collection = db.collection(key!, type);
    const members = sample(db, collection, count);
    if (option === undefined) return given === undefined ? (members[0] ?? null) : members;
    const typed = (text: Bytes): Reply => (type === 'zset' ? { double: text } : text);
    return { pairs: members.map((member) => [member, typed(textOf(db, collection, member))]) };
  });

/** The first call returns everything, as Valkey's does for a small collection. */
export const scanning = (name: string, type: KeyedType) =>
  reading(name, -3, (db, [, key, cursor, ...options]) => {
    scanCursor(cursor!);
    const collection = db.collection(key!, type);
    if (collection.size === 0) return ['0', []];
    const { pattern, hasValues } = scanOptions(options, type);
    const glob = new Glob(pattern ?? '*');
    db.charge(ELEMENT_BYTES * glob.complexity);
    const onSteps = (steps: number): void => db.charge(1 + steps / 4);
    const found = allMembers(db, collection).filter((member) => glob.matches(member, onSteps));
    return ['0', hasValues ? found.flatMap((member) => [member, textOf(db, collection, member)]) : found];
  });

export const HASH_COMMANDS = defineCommands('hash', [
  writing('hset', -4, storeFields),
  writing('hmset', -4, (db, args) => {
    storeFields(db, args);
    return OK;
  }),
  writing('hsetnx', 4, (db, args) => (fieldOf(db, args) === undefined ? storeField(db, args, args[3]!) : 0)),
  readingHash('hget', 3, (items, [field]) => items.get(field!) ?? null),
  readingHash('hmget', -3, (items, fields) => fields.map((field) => items.get(field) ?? null)),
  reading('hgetall', 2, (db, [, key]) => ({ map: db.collection(key!, 'hash').flatten() })),
  removing('hdel', 'hash'),
  readingHash('hexists', 3, (items, [field]) => Number(items.has(field!))),
  readingHash('hlen', 2, (items) => items.size),
  readingHash('hkeys', 2, (items) => [...items.keys()]),
  readingHash('hvals', 2, (items) => [...items.values()]),
  readingHash('hstrlen', 3, (items, [field]) => items.get(field!)?.length ?? 0),
  writing('hincrby', 4, (db, args) => {
    const by = integer(args[3]!);
    const sum = addIntegers(integer(fieldOf(db, args) ?? '0', 'ERR hash value is not an integer'), by);
    storeField(db, args, String(sum));
    return sum;
  }),
  writing('hincrbyfloat', 4, (db, args) => {
    const by = longDouble(db, args[3]!);
    if (by === 'infinite') throw new CommandError('ERR value is NaN or Infinity');
    const old = longDouble(db, fieldOf(db, args) ?? '0', 'ERR hash value is not a float');
    const sum = addLongDoubles(old, by);
    storeField(db, args, sum);
    return sum;
  }),
  picking('hrandfield', 'hash', 'withvalues'),
  scanning('hscan', 'hash'),
]);

export const SET_COMMANDS = defineCommands('set', [
  writing('sadd', -3, (db, [, key, ...members]) => store(db, key!, 'set', members)),
  removing('srem', 'set'),
  readingSet('smembers', 2, (items) => ({ set: [...items.keys()] })),
  readingSet('sismember', 3, (items, [member]) => Number(items.has(member!))),
  readingSet('smismember', -3, (items, members) => members.map((member) => Number(items.has(member)))),
  readingSet('scard', 2, (items) => items.size),
  writing('smove', 4, moveMember, TWO_KEYS),
  writing('spop', -2, (db, [, key, given, ...rest]) => {
    if (rest.length > 0) throw syntaxError();
    const count = atLeast(0, given ?? '1');
    const members = sample(db, db.collection(key!, 'set'), count);
    remove(db, key!, 'set', members);
    return given === undefined ? (members[0] ?? null) : { set: members };
  }),
  picking('srandmember', 'set'),
  scanning('sscan', 'set'),
]);
