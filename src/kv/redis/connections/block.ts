/** Collects commands into a step: a single one, or those between MULTI and EXEC. */
import type { Principal, Requirement } from '../../api/auth/access.ts';
import { MAX_KEY_BYTES, MAX_STEP_KEYS } from '../../api/limits/cluster-limits.ts';
import { databaseNumber, databaseWideError } from '../commands/arguments.ts';
import { type Args, type Command, keysOf } from '../commands/definition.ts';
import { requirementsFor } from '../keyspace/grants.ts';
import { tooManyKeys } from '../keyspace/limits.ts';
import { nameOf } from '../keyspace/workspace.ts';
import { type Bytes, CommandError, ELEMENT_BYTES, replyOf } from '../protocol/reply.ts';
import type { SessionScripts } from '../scripts/session-scripts.ts';
import { isScriptUse, type Step } from '../steps/step.ts';

/** A command whose arguments have passed the checks that need no data. */
export interface Call {
  readonly command: Command;
  readonly args: Args;
  /** The distinct keys of the command, with their database's prefix. */
  readonly names: readonly Bytes[];
  readonly bytes: number;
  readonly script: Step['scripts'][number];
}

/** @throws CommandError if one atomic step cannot have this many keys */
export function checkKeyCount(keys: number, writes: boolean): void {
  const use = writes ? 'write' : 'read';
  if (keys > MAX_STEP_KEYS[use]) throw new CommandError(tooManyKeys(use));
}

/** True for the commands that run in parts if they are too large and not within MULTI. */
export const isDeletion = (name: string | undefined): boolean => name === 'del' || name === 'unlink';

/** @throws CommandError if it has too many keys, or one that is too long */
export function callOf(command: Command, args: Args, database: number, scripts: SessionScripts): Call {
  const keys = keysOf(command, args);
  // Reject a key that is too long first, because a set of very long strings takes quadratic time.
  for (const key of keys) if (key.length > MAX_KEY_BYTES) nameOf(database, key);
  const distinct = keys.length > 1 ? [...new Set(keys)] : keys;
  if (!isDeletion(command.name)) checkKeyCount(distinct.length, command.access === 'readwrite');
  const bytes = args.reduce((sum, arg) => sum + arg.length + ELEMENT_BYTES, 0);
  const names = distinct.map((key) => nameOf(database, key));
  const script = (command.run ?? command.serve ?? command.control) ? undefined : scripts.resolve(command, args);
  return { command, args, names, bytes: isScriptUse(script) ? bytes + script.bytes : bytes, script };
}

/** A script needs only to read the keys that it declares. What it does with them is checked once it has run. */
export const requirementsOf = ({ command, names }: Call, principal: Principal | null): Requirement[] =>
  requirementsFor(principal, command.access!, names);

/** Only a block has `watched` and `names`, which are those of all its calls and watched keys. */
export function stepOf(
  database: number,
  calls: readonly Call[],
  watched: Step['watched'],
  names = calls[0]!.names,
): Step {
  const scripts = calls.map(({ script }) => script);
  const hasScript = scripts.some(isScriptUse);
  return {
    database,
    calls: calls.map(({ args }) => args),
    scripts,
    watched,
    names,
    bytes: calls.reduce((sum, { bytes }) => sum + bytes, 0),
    isReadOnly: !hasScript && calls.every(({ command }) => command.access !== 'readwrite'),
    hasScript,
    isSlow: scripts.some((use) => isScriptUse(use) && use.isExpectedSlow),
    failure: null,
  };
}

/** The commands since MULTI. */
export class Block {
  /** Empty once it is aborted. */
  calls: Call[] = [];
  /** The database for the next queued command, which a queued SELECT changes. */
  database: number;
  bytes = 0;
  isAborted = false;
  /** True if a command was rejected for a fault of its own, and not because of an outage or overload. */
  isInvalid = false;
  /** The names of the watched keys and of all calls, and those that a call may write. */
  readonly names: Set<Bytes>;
  readonly #written = new Set<Bytes>();

  constructor(database: number, watched: Iterable<Bytes>) {
    this.database = database;
    this.names = new Set(watched);
  }

  /** @throws CommandError if the command cannot be part of the block */
  add(call: Call, bytesMax: number): void {
    const { command, args } = call;
    if (command.inBlock === 'rejected')
      throw new CommandError(`ERR Command '${command.name}' not allowed inside a transaction`);
    if (command.isDatabaseWide) throw databaseWideError(command.name);
    try {
      if (command.name === 'select') this.database = databaseNumber(args[1]!);
    } catch (error) {
      // An invalid SELECT gets its error when EXEC runs it. `replyOf` rethrows anything but a `CommandError`.
      replyOf(error);
    }
    if (this.isAborted) return;
    for (const name of call.names) this.names.add(name);
    if (command.access === 'readwrite') for (const name of call.names) this.#written.add(name);
    checkKeyCount(this.names.size, this.#written.size > 0);
    this.bytes += call.bytes;
    if (this.bytes > bytesMax) throw new CommandError(`ERR transaction too large: the limit is ${bytesMax} bytes`);
    this.calls.push(call);
  }

  requirements(principal: Principal | null): Requirement[] {
    if (this.isAborted) return [];
    const toWrite = requirementsFor(principal, 'readwrite', [...this.#written]);
    return toWrite.concat(requirementsFor(principal, 'read', [...this.names]));
  }

  abort(): void {
    this.isAborted = true;
    this.calls = [];
    this.bytes = 0;
  }
}
