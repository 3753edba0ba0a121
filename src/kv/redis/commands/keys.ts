/** The commands on keys of any type. */
import type { Workspace } from '../keyspace/workspace.ts';
import { CommandError, OK, type Reply } from '../protocol/reply.ts';
import { choice, deadlineOf, integer, keyword, syntaxError, TIME_UNITS, type TimeUnit, untilNul } from './arguments.ts';
import {
  ALL_KEYS,
  type Args,
  type Command,
  type DirectCall,
  defineCommands,
  reading,
  TWO_KEYS,
  writing,
} from './definition.ts';

const DIRECT_DELETE: DirectCall = {
  request: (key, idempotency) => ({ kind: 'delete', key, condition: { kind: 'none' }, idempotency }),
  reply: (outcomes) => outcomes.filter(({ kind }) => kind === 'deleted').length,
};

const deleting = (name: string): Omit<Command, 'family'> => ({
  name,
  arity: -2,
  keys: ALL_KEYS,
  access: 'readwrite',
  run: (db, args) => args.slice(1).filter((key) => db.delete(key)).length,
  direct: () => DIRECT_DELETE,
});

/** Returns false if nothing was renamed. */
function rename(db: Workspace, [, from, to]: Args, mayReplace: boolean): boolean {
  db.prefetch(from!, true);
  if (!db.exists(from!)) throw new CommandError('ERR no such key');
  if (from === to || (!mayReplace && db.exists(to!))) return false;
  db.rename(from!, to!);
  return true;
}

/** The size is exact, so SAMPLES has no effect. */
function storedBytes(db: Workspace, [, , key, ...options]: Args): Reply {
  for (let at = 0; at < options.length; at += 2)
    if (choice(options[at], ['samples']) && integer(options[at + 1] ?? '-1') < 0n) throw syntaxError();
  return db.exists(key!) ? key!.length + db.sizeOf(key!) : null;
}

function expireOptions(args: Args): Set<string> {
  const options = new Set<string>();
  for (const arg of args.slice(3)) {
    if (!['nx', 'xx', 'gt', 'lt'].includes(keyword(arg)))
      throw new CommandError(`ERR Unsupported option ${untilNul(arg)}`);
    options.add(keyword(arg));
  }
  if (options.has('nx') && options.size > 1)
    throw new CommandError('ERR NX and XX, GT or LT options at the same time are not compatible');
  if (options.has('gt') && options.has('lt'))
    throw new CommandError('ERR GT and LT options at the same time are not compatible');
  return options;
}

const expiring = (name: string, unit: TimeUnit): Omit<Command, 'family'> => ({
  name,
  arity: -3,
  access: 'readwrite',
  run(db, args) {
    const key = args[1]!;
    const options = expireOptions(args);
    const deadline = deadlineOf(args, integer(args[2]!), unit, db.nowMs);
    if (!db.exists(key)) return 0;
    const oldMs = db.deadline(key)?.atMs ?? Number.POSITIVE_INFINITY;
    const holds: Record<string, boolean> = {
      nx: !Number.isFinite(oldMs),
      xx: Number.isFinite(oldMs),
      gt: deadline.atMs > oldMs,
      lt: deadline.atMs < oldMs,
    };
    if (![...options].every((option) => holds[option])) return 0;
    db.expire(key, deadline);
    return 1;
  },
});

const reportingExpiry = (name: string, unit: TimeUnit): Omit<Command, 'family'> => ({
  name,
  arity: 2,
  access: 'read',
  run(db, [, key]): Reply {
    const deadline = db.deadline(key!);
    if (deadline === null) return db.exists(key!) ? -1 : -2;
    const { unitMs, isRelative } = TIME_UNITS[unit];
    return Math.round(Math.max(0, deadline.atMs - (isRelative ? db.nowMs : 0)) / Number(unitMs));
  },
});

export const KEY_COMMANDS = defineCommands('generic', [
  deleting('del'),
  deleting('unlink'),
  ...['exists', 'touch'].map((name) =>
    reading(name, -2, (db, args) => args.slice(1).filter((key) => db.exists(key)).length, ALL_KEYS),
  ),
  reading('memory|usage', -3, storedBytes, { first: 2, last: 2, step: 1 }),
  { name: 'type', arity: 2, access: 'read', run: (db, [, key]) => ({ status: db.typeOf(key!) }) },
  {
    name: 'rename',
    arity: 3,
    keys: TWO_KEYS,
    access: 'readwrite',
    run(db, args) {
      rename(db, args, true);
      return OK;
    },
  },
  writing('renamenx', 3, (db, args) => Number(rename(db, args, false)), TWO_KEYS),
  expiring('expire', 'ex'),
  expiring('pexpire', 'px'),
  expiring('expireat', 'exat'),
  expiring('pexpireat', 'pxat'),
  reportingExpiry('ttl', 'ex'),
  reportingExpiry('pttl', 'px'),
  reportingExpiry('expiretime', 'exat'),
  reportingExpiry('pexpiretime', 'pxat'),
  {
    name: 'persist',
    arity: 2,
    access: 'readwrite',
    run(db, [, key]) {
      if (db.deadline(key!) === null) return 0;
      db.expire(key!, null);
      return 1;
    },
  },
]);
