/** The commands on lists. */
import type { Workspace } from '../keyspace/workspace.ts';
import { type Bytes, CommandError, NULL_ARRAY, OK, type Reply, toBuffer } from '../protocol/reply.ts';
import {
  arityError,
  atLeast,
  choice,
  indexRange,
  integer,
  keyword,
  multiPop,
  negatable,
  syntaxError,
} from './arguments.ts';
import { type Args, defineCommands, reading, TWO_KEYS, writing } from './definition.ts';

const ENDS = ['left', 'right'] as const;
type End = (typeof ENDS)[number];

/** The result is valid until the next change. */
const elementsOf = (db: Workspace, key: Bytes): readonly Bytes[] => db.collection(key, 'list').flatten();

function splice(db: Workspace, key: Bytes, start: number, count: number, added: Args = []): Bytes[] {
  const list = db.collection(key, 'list');
  const removed = list.splice(db, start, count, added);
  db.update(key, list);
  return removed;
}

/** Returns the new length. */
function push(db: Workspace, key: Bytes, end: End, added: Args): number {
  const { length } = elementsOf(db, key);
  splice(db, key, end === 'left' ? 0 : length, 0, end === 'left' ? added.toReversed() : added);
  return length + added.length;
}

function pop(db: Workspace, key: Bytes, end: End, count: number): Bytes[] {
  const { length } = elementsOf(db, key);
  if (length === 0 || count === 0) return [];
  return end === 'left' ? splice(db, key, 0, count) : splice(db, key, Math.max(0, length - count), count).reverse();
}

function move(db: Workspace, [, from, to]: Args, fromEnd: End, toEnd: End): Reply {
  const elements = elementsOf(db, from!);
  const element = elements.at(fromEnd === 'left' ? 0 : -1);
  if (element === undefined) return null;
  // The push comes first, because it can fail. Within one list the pop does, so that a full list can be rotated, unless
  // that would delete the key with its expiry.
  const popsFirst = from === to && elements.length > 1;
  if (popsFirst) pop(db, from!, fromEnd, 1);
  // Without a copy, the element would keep the whole value of its former list in memory.
  push(db, to!, toEnd, [toBuffer(element).toString('latin1')]);
  if (!popsFirst) pop(db, from!, fromEnd, 1);
  return element;
}

/** Returns up to `limit` positions of an element, among the first or last `maxLength` elements. */
function search(
  db: Workspace,
  key: Bytes,
  element: Bytes,
  isReversed: boolean,
  limit: number,
  maxLength = 0,
): number[] {
  const elements = elementsOf(db, key);
  const found: number[] = [];
  let seen = 0;
  for (; seen < Math.min(elements.length, maxLength || elements.length) && found.length < limit; seen++) {
    const at = isReversed ? elements.length - 1 - seen : seen;
    if (elements[at] === element) found.push(at);
  }
  db.charge(seen * (1 + Math.min(element.length, db.valueBytes / (seen || 1)) / 64));
  return found;
}

function position(db: Workspace, [, key, element, ...options]: Args): Reply {
  let [rank, maxLength, count] = [1, 0, null as number | null];
  for (let at = 0; at < options.length; at += 2) {
    const [option, value] = [choice(options[at], ['rank', 'count', 'maxlen']), options[at + 1]];
    if (value === undefined) throw syntaxError();
    if (option === 'rank') rank = negatable(value);
    else if (option === 'count') count = atLeast(0, value, "ERR COUNT can't be negative");
    else maxLength = atLeast(0, value, "ERR MAXLEN can't be negative");
    if (rank !== 0) continue;
    const advice =
      'use 1 to start from the first match, 2 from the second ... or use negative to start from the end of the list';
    throw new CommandError(`ERR RANK can't be zero: ${advice}`);
  }
  const skipped = Math.abs(rank) - 1;
  const limit = skipped + ((count ?? 1) || Number.POSITIVE_INFINITY);
  const found = search(db, key!, element!, rank < 0, limit, maxLength).slice(skipped);
  return count === null ? (found[0] ?? null) : found;
}

export const LIST_COMMANDS = defineCommands('list', [
  ...ENDS.flatMap((end) => [
    writing(`${end[0]}push`, -3, (db, [, key, ...added]) => push(db, key!, end, added)),
    writing(`${end[0]}pushx`, -3, (db, [, key, ...added]) => elementsOf(db, key!).length && push(db, key!, end, added)),
    writing(`${end[0]}pop`, -2, (db, [name, key, count, ...rest]) => {
      if (rest.length > 0) throw arityError(keyword(name!));
      if (count === undefined) return pop(db, key!, end, 1)[0] ?? null;
      const wanted = atLeast(0, count);
      return elementsOf(db, key!).length === 0 ? NULL_ARRAY : pop(db, key!, end, wanted);
    }),
  ]),
  reading('llen', 2, (db, [, key]) => elementsOf(db, key!).length),
  reading('lindex', 3, (db, [, key, index]) => {
    const elements = elementsOf(db, key!);
    return elements.length === 0 ? null : (elements.at(Number(integer(index!))) ?? null);
  }),
  reading('lrange', 4, (db, [, key, first, last]) => {
    const [within, elements] = [indexRange(first!, last!), elementsOf(db, key!)];
    return elements.slice(...within(elements.length));
  }),
  reading('lpos', -3, position),
  writing('lset', 4, (db, [, key, at, element]) => {
    const { length } = elementsOf(db, key!);
    if (length === 0) throw new CommandError('ERR no such key');
    const index = Number(integer(at!));
    if (index < -length || index >= length) throw new CommandError('ERR index out of range');
    splice(db, key!, (index + length) % length, 1, [element!]);
    return OK;
  }),
  writing('linsert', 5, (db, [, key, where, pivot, element]) => {
    const offset = Number(choice(where, ['before', 'after']) === 'after');
    const [at] = search(db, key!, pivot!, false, 1);
    if (at === undefined) return db.exists(key!) ? -1 : 0;
    splice(db, key!, at + offset, 0, [element!]);
    return elementsOf(db, key!).length;
  }),
  writing('lrem', 4, (db, [, key, limit, element]) => {
    const count = negatable(limit!);
    const found = search(db, key!, element!, count < 0, Math.abs(count) || Number.POSITIVE_INFINITY);
    if (found.length === 0) return 0;
    // Every match between the first and the last one that was found is removed.
    const [start, end] = [Math.min(found[0]!, found.at(-1)!), Math.max(found[0]!, found.at(-1)!) + 1];
    const span = elementsOf(db, key!).slice(start, end);
    splice(
      db,
      key!,
      start,
      span.length,
      span.filter((each) => each !== element),
    );
    return found.length;
  }),
  writing('ltrim', 4, (db, [, key, first, last]) => {
    const [within, { length }] = [indexRange(first!, last!), elementsOf(db, key!)];
    const [start, end] = within(length);
    pop(db, key!, 'right', length - end);
    pop(db, key!, 'left', start);
    return OK;
  }),
  writing('lmove', 5, (db, args) => move(db, args, choice(args[3], ENDS), choice(args[4], ENDS)), TWO_KEYS),
  writing('rpoplpush', 3, (db, args) => move(db, args, 'right', 'left'), TWO_KEYS),
  multiPop('lmpop', ENDS, pop),
]);
