/** The commands on one sorted set. */
import { memberCost, type Scored, SortedSet, scored } from '../keyspace/collection.ts';
import type { Workspace } from '../keyspace/workspace.ts';
import { formatNumber, parseDouble } from '../protocol/double.ts';
import { type Bytes, CommandError, NULL_ARRAY, type Reply } from '../protocol/reply.ts';
import {
  arityError,
  atLeast,
  choice,
  double,
  indexRange,
  integer,
  keyword,
  multiPop,
  syntaxError,
} from './arguments.ts';
import { picking, remove, removing, scanning } from './collections.ts';
import { type Args, defineCommands, reading, TWO_KEYS, writing } from './definition.ts';

const ENDS = ['min', 'max'] as const;
const ADD_OPTIONS = ['nx', 'xx', 'gt', 'lt', 'ch', 'incr'];

type RangeKind = 'rank' | 'score' | 'lex';
/** Returns the first rank of a range and the rank after its last. */
type Range = (set: SortedSet) => [start: number, end: number];

const scoreOf = (entry: Scored | undefined): Reply => (entry ? { double: formatNumber(entry.score) } : null);
const pairOf = (entry: Scored): Reply[] => [entry.member, scoreOf(entry)];
const membersOf = (entries: readonly Scored[]): Bytes[] => entries.map(({ member }) => member);

export const rankedReply = (entries: readonly Scored[], hasScores: boolean): Reply =>
  hasScores ? { pairs: entries.map(pairOf) } : membersOf(entries);

/** Replaces a key with a sorted set of distinct members, and returns their number. */
export function storeRanked(db: Workspace, key: Bytes, entries: readonly Scored[]): number {
  const set = new SortedSet();
  for (const { member } of entries) db.charge(memberCost(member));
  set.put(db, entries);
  db.set(key, set, null);
  return set.size;
}

/** Parses one end of a range into a test for the members that precede it. */
function parseBound(kind: 'score' | 'lex', arg: Bytes, end: 'min' | 'max'): (entry: Scored) => boolean {
  const isExclusive = arg[0] === '(';
  const includesEqual = isExclusive === (end === 'min');
  if (kind === 'score') {
    const bound = parseDouble(arg.slice(Number(isExclusive)) || '0', true);
    if (bound === null) throw new CommandError('ERR min or max is not a float');
    return ({ score }) => score < bound || (includesEqual && score === bound);
  }
  if (arg === '-' || arg === '+') return () => arg === '+';
  if (!isExclusive && arg[0] !== '[') throw new CommandError('ERR min or max not valid string range item');
  const bound = arg.slice(1);
  return ({ member }) => member < bound || (includesEqual && member === bound);
}

/** If `isReversed`, ranks count from the highest score, and the maximum of another range comes first. */
function parseRange(kind: RangeKind, first: Bytes, last: Bytes, isReversed = false): Range {
  if (kind === 'rank') {
    const within = indexRange(first, last);
    return ({ size }) => (isReversed ? [size - within(size)[1], size - within(size)[0]] : within(size));
  }
  const min = parseBound(kind, isReversed ? last : first, 'min');
  const max = parseBound(kind, isReversed ? first : last, 'max');
  return (set) => [set.countWhile(min), Math.max(set.countWhile(min), set.countWhile(max))];
}

/** What a command's name implies. ZRANGE and ZRANGESTORE take the first two as options instead. */
interface RangeForm {
  readonly kind?: RangeKind;
  readonly isReversed?: boolean;
  readonly isStored?: boolean;
}

function parseRangeOptions(options: Args, { kind, isReversed, isStored }: RangeForm) {
  let [hasScores, offset, count] = [false, 0, -1];
  for (let at = 0; at < options.length; at++) {
    const option = keyword(options[at]!);
    if (option === 'withscores' && !isStored) hasScores = true;
    else if (option === 'limit' && at + 2 < options.length)
      [offset, count] = [Number(integer(options[++at]!)), Number(integer(options[++at]!))];
    else if (option === 'rev' && isReversed === undefined) isReversed = true;
    else if (kind === undefined) kind = choice(option, ['byscore', 'bylex']).slice(2) as RangeKind;
    else throw syntaxError();
  }
  return { kind: kind ?? 'rank', isReversed, hasScores, offset, count };
}

function selectRange(db: Workspace, args: Args, form: RangeForm): Reply {
  const [key, first, last, ...options] = args.slice(form.isStored ? 2 : 1);
  const { kind, isReversed, hasScores, offset, count } = parseRangeOptions(options, form);
  if (count !== -1 && kind === 'rank')
    throw new CommandError('ERR syntax error, LIMIT is only supported in combination with either BYSCORE or BYLEX');
  if (hasScores && kind === 'lex')
    throw new CommandError('ERR syntax error, WITHSCORES not supported in combination with BYLEX');
  const [range, set] = [parseRange(kind, first!, last!, isReversed), db.collection(key!, 'zset')];
  const [start, end] = range(set);
  const skipped = kind === 'rank' ? 0 : Math.min(end - start, offset < 0 ? set.size : offset);
  const length = Math.min(end - start - skipped, count < 0 ? set.size : count);
  const from = isReversed ? end - skipped - length : start + skipped;
  const entries = set.ranked.slice(from, from + length);
  if (form.isStored) return storeRanked(db, args[1]!, entries);
  return rankedReply(isReversed ? entries.reverse() : entries, hasScores);
}

function parseAdd(args: Args, implied: readonly string[]) {
  const options = new Set(implied);
  let at = 2;
  while (ADD_OPTIONS.includes(keyword(args[at] ?? ''))) options.add(keyword(args[at++]!));
  if (at === args.length || (args.length - at) % 2 === 1) throw syntaxError();
  if (options.has('nx') && options.has('xx'))
    throw new CommandError('ERR XX and NX options at the same time are not compatible');
  if (['nx', 'gt', 'lt'].filter((option) => options.has(option)).length > 1)
    throw new CommandError('ERR GT, LT, and/or NX options at the same time are not compatible');
  if (options.has('incr') && args.length - at > 2)
    throw new CommandError('ERR INCR option supports a single increment-element pair');
  const given: [number, Bytes][] = [];
  for (; at < args.length; at += 2) given.push([double(args[at]!), args[at + 1]!]);
  return { options, given };
}

/** Returns a member's score after ZADD, or null if the options leave the member out. */
function nextScore(options: ReadonlySet<string>, old: number | undefined, given: number): number | null {
  if (options.has(old === undefined ? 'xx' : 'nx')) return null;
  if (old === undefined) return given;
  const score = options.has('incr') ? old + given : given;
  if (Number.isNaN(score)) throw new CommandError('ERR resulting score is not a number (NaN)');
  return (options.has('gt') && score <= old) || (options.has('lt') && score >= old) ? null : score;
}

function add(db: Workspace, args: Args, implied: readonly string[] = []): Reply {
  const { options, given } = parseAdd(args, implied);
  const set = db.collection(args[1]!, 'zset');
  const changed = new Map<Bytes, Scored>();
  let [counted, score] = [0, null as number | null];
  for (const [value, member] of given) {
    db.progress(memberCost(member));
    const old = (changed.get(member) ?? set.items.get(member))?.score;
    score = nextScore(options, old, value);
    if (score === null || score === old) continue;
    changed.set(member, scored(member, score));
    if (old === undefined || options.has('ch')) counted++;
  }
  set.put(db, [...changed.values()]);
  if (changed.size > 0) db.update(args[1]!, set);
  if (!options.has('incr')) return counted;
  return score === null ? null : { double: Object.is(score, -0) ? '-0' : formatNumber(score) };
}

function pop(db: Workspace, key: Bytes, end: 'min' | 'max', count: number): Reply[][] {
  const { ranked, size } = db.collection(key, 'zset');
  const entries = end === 'min' ? ranked.slice(0, count) : ranked.slice(Math.max(0, size - count)).reverse();
  remove(db, key, 'zset', membersOf(entries));
  return entries.map(pairOf);
}

function rank(db: Workspace, [name, key, member, option, ...rest]: Args, isReversed: boolean): Reply {
  if (rest.length > 0) throw arityError(keyword(name!));
  const hasScore = option !== undefined && choice(option, ['withscore']);
  const set = db.collection(key!, 'zset');
  const entry = set.items.get(member!);
  if (entry === undefined) return hasScore ? NULL_ARRAY : null;
  const index = isReversed ? set.size - 1 - set.rankOf(entry) : set.rankOf(entry);
  return hasScore ? [index, scoreOf(entry)] : index;
}

const ranging = (name: string, form: RangeForm) => reading(name, -4, (db, args) => selectRange(db, args, form));

const counting = (name: string, kind: RangeKind) =>
  reading(name, 4, (db, [, key, first, last]) => {
    const [start, end] = parseRange(kind, first!, last!)(db.collection(key!, 'zset'));
    return end - start;
  });

export const SORTED_SET_COMMANDS = defineCommands('sorted-set', [
  writing('zadd', -4, add),
  writing('zincrby', 4, (db, args) => add(db, args, ['incr'])),
  removing('zrem', 'zset'),
  reading('zcard', 2, (db, [, key]) => db.collection(key!, 'zset').size),
  reading('zscore', 3, (db, [, key, member]) => scoreOf(db.collection(key!, 'zset').items.get(member!))),
  reading('zmscore', -3, (db, [, key, ...members]) => {
    const { items } = db.collection(key!, 'zset');
    return members.map((member) => scoreOf(items.get(member)));
  }),
  reading('zrank', -3, (db, args) => rank(db, args, false)),
  reading('zrevrank', -3, (db, args) => rank(db, args, true)),
  counting('zcount', 'score'),
  counting('zlexcount', 'lex'),
  ranging('zrange', {}),
  ranging('zrevrange', { kind: 'rank', isReversed: true }),
  ranging('zrangebyscore', { kind: 'score', isReversed: false }),
  ranging('zrevrangebyscore', { kind: 'score', isReversed: true }),
  ranging('zrangebylex', { kind: 'lex', isReversed: false }),
  ranging('zrevrangebylex', { kind: 'lex', isReversed: true }),
  writing('zrangestore', -5, (db, args) => selectRange(db, args, { isStored: true }), TWO_KEYS),
  ...(['rank', 'score', 'lex'] as const).map((kind) =>
    writing(`zremrangeby${kind}`, 4, (db, [, key, first, last]) => {
      const [range, set] = [parseRange(kind, first!, last!), db.collection(key!, 'zset')];
      return remove(db, key!, 'zset', membersOf(set.ranked.slice(...range(set))));
    }),
  ),
  ...ENDS.map((end) =>
    writing(`zpop${end}`, -2, (db, [, key, count, ...rest]) => {
      if (rest.length > 0) throw syntaxError();
      const pairs = pop(db, key!, end, atLeast(0, count ?? '1'));
      return count === undefined ? pairs.flat() : { pairs };
    }),
  ),
  multiPop('zmpop', ENDS, pop),
  picking('zrandmember', 'zset', 'withscores'),
  scanning('zscan', 'zset'),
]);
