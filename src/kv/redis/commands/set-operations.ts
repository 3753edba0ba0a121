/** Unions, intersections and differences of sets and sorted sets. */
import { byRank, Hash, memberCost, type SortedSet, scored } from '../keyspace/collection.ts';
import type { Workspace } from '../keyspace/workspace.ts';
import { type Bytes, CommandError, ELEMENT_BYTES, type Reply } from '../protocol/reply.ts';
import { atLeast, choice, double, integer, keyCount, keyword, syntaxError } from './arguments.ts';
import { ALL_KEYS, type Args, defineCommands, reading, writing } from './definition.ts';
import { rankedReply, storeRanked } from './sorted-sets.ts';

const OPERATIONS = ['union', 'inter', 'diff'] as const;
type Operation = (typeof OPERATIONS)[number];
type Input = Hash | SortedSet;

/** The sum of two opposite infinities counts as 0. */
const AGGREGATES = { sum: (a: number, b: number) => a + b || 0, min: Math.min, max: Math.max };

/** Returns the resulting members with their scores. A member of a plain set has the score 1. */
function combine(
  db: Workspace,
  operation: Operation,
  inputs: readonly Input[],
  weights: number[] = [],
  aggregate = AGGREGATES.sum,
) {
  const weighted = inputs.map((input, i) => ({ input, weight: weights[i] ?? 1 }));
  // Starting with the smallest saves work, and adds the scores in Valkey's order.
  if (operation !== 'diff') weighted.sort((a, b) => a.input.size - b.input.size);
  const result = new Map<Bytes, number>();
  for (const [i, { input, weight }] of weighted.entries()) {
    const scoreOf = (member: Bytes): number =>
      weight * (input.type === 'zset' ? input.items.get(member)!.score : 1) || 0;
    const adds = i === 0 || operation === 'union';
    const visited = adds || (operation === 'diff' && input.size < result.size) ? input.items : result;
    for (const member of visited.keys()) {
      db.charge(memberCost(member));
      const old = result.get(member);
      if (!adds && input.items.has(member) === (operation === 'diff')) result.delete(member);
      else if (old === undefined) result.set(member, scoreOf(member));
      else if (operation !== 'diff') result.set(member, aggregate(old, scoreOf(member)));
    }
  }
  return result;
}

function combineSets(db: Workspace, operation: Operation, keys: Args): Bytes[] {
  const inputs = keys.map((key) => db.collection(key, 'set'));
  return [...combine(db, operation, inputs).keys()];
}

function storeSet(db: Workspace, operation: Operation, [, destination, ...keys]: Args): Reply {
  const set = new Hash('set');
  set.add(db, combineSets(db, operation, keys));
  db.set(destination!, set, null);
  return set.size;
}

/** Parses what follows `count` keys. */
function parseOptions(options: Args, count: number, allowed: readonly string[]) {
  const parsed = { weights: [] as number[], aggregate: AGGREGATES.sum, hasScores: false, limit: 0 };
  for (let at = 0; at < options.length; at++) {
    const option = choice(options[at], allowed);
    if (option === 'withscores') parsed.hasScores = true;
    else if (at + (option === 'weights' ? count : 1) >= options.length) throw syntaxError();
    else if (option === 'limit') parsed.limit = atLeast(0, options[++at]!, "ERR LIMIT can't be negative");
    else if (option === 'aggregate') parsed.aggregate = AGGREGATES[choice(options[++at], ['sum', 'min', 'max'])];
    else
      parsed.weights = Array.from({ length: count }, () => double(options[++at]!, 'ERR weight value is not a float'));
  }
  return parsed;
}

function countCommon(db: Workspace, [, given, ...rest]: Args): Reply {
  const count = keyCount(given!);
  if (count > rest.length) throw new CommandError("ERR Number of keys can't be greater than number of args");
  const { limit } = parseOptions(rest.slice(count), count, ['limit']);
  return Math.min(combineSets(db, 'inter', rest.slice(0, count)).length, limit || Number.POSITIVE_INFINITY);
}

function combineRanked(db: Workspace, args: Args, operation: Operation, output: 'reply' | 'store' | 'count'): Reply {
  const [given, ...rest] = args.slice(output === 'store' ? 2 : 1);
  const count = Number(integer(given!));
  if (count < 1) throw new CommandError(`ERR at least 1 input key is needed for '${keyword(args[0]!)}' command`);
  if (count > rest.length) throw syntaxError();
  const inputs = rest.slice(0, count).map((key) => db.collection(key, db.typeOf(key) === 'set' ? 'set' : 'zset'));
  const scoring = operation === 'diff' ? [] : ['weights', 'aggregate'];
  const allowed = { reply: [...scoring, 'withscores'], store: scoring, count: ['limit'] }[output];
  const { weights, aggregate, hasScores, limit } = parseOptions(rest.slice(count), count, allowed);
  const result = combine(db, operation, inputs, weights, aggregate);
  if (output === 'count') return Math.min(result.size, limit || result.size);
  // Sorting costs several times as much as combining.
  db.charge(2 * ELEMENT_BYTES * result.size);
  const entries = Array.from(result, ([member, score]) => scored(member, score));
  return output === 'store' ? storeRanked(db, args[1]!, entries) : rankedReply(entries.sort(byRank), hasScores);
}

const [COUNTED, STORED] = [{ countAt: 1 }, { countAt: 2, hasDestination: true }];

export const SET_OPERATIONS = [
  ...defineCommands('set', [
    ...OPERATIONS.flatMap((operation) => [
      reading(`s${operation}`, -2, (db, args) => ({ set: combineSets(db, operation, args.slice(1)) }), ALL_KEYS),
      writing(`s${operation}store`, -3, (db, args) => storeSet(db, operation, args), ALL_KEYS),
    ]),
    reading('sintercard', -3, countCommon, COUNTED),
  ]),
  ...defineCommands('sorted-set', [
    ...OPERATIONS.flatMap((operation) => [
      reading(`z${operation}`, -3, (db, args) => combineRanked(db, args, operation, 'reply'), COUNTED),
      writing(`z${operation}store`, -4, (db, args) => combineRanked(db, args, operation, 'store'), STORED),
    ]),
    reading('zintercard', -3, (db, args) => combineRanked(db, args, 'inter', 'count'), COUNTED),
  ]),
];
