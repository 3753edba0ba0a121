/** The table of all commands. Arity, key positions, permissions, COMMAND and the list in docs/redis.md follow from it. */

import { CommandError } from '../protocol/reply.js';
import { arityError, keyword, UnknownCommandError, untilNul } from './arguments.js';
import { HASH_COMMANDS, SET_COMMANDS } from './collections.js';
import { BLOCK_COMMANDS, CONNECTION_COMMANDS } from './connection.js';
import { DATABASE_COMMANDS } from './database.js';
import type { Args, Command } from './definition.js';
import { KEY_COMMANDS } from './keys.js';
import { LIST_COMMANDS } from './lists.js';
import { PUBSUB_COMMANDS } from './pubsub.js';
import { SCRIPT_COMMANDS } from './scripting.js';
import { introspectionCommands, SERVER_COMMANDS } from './server.js';
import { SET_OPERATIONS } from './set-operations.js';
import { SORTED_SET_COMMANDS } from './sorted-sets.js';
import { STRING_COMMANDS } from './strings.js';
import { UNSUPPORTED } from './unsupported.js';

export const COMMANDS: readonly Command[] = [
  ...CONNECTION_COMMANDS,
  ...SERVER_COMMANDS,
  ...introspectionCommands({ all: () => COMMANDS, find: findCommand }),
  ...STRING_COMMANDS,
  ...KEY_COMMANDS,
  ...DATABASE_COMMANDS,
  ...HASH_COMMANDS,
  ...SET_COMMANDS,
  ...LIST_COMMANDS,
  ...SORTED_SET_COMMANDS,
  ...SET_OPERATIONS,
  ...BLOCK_COMMANDS,
  ...SCRIPT_COMMANDS,
  ...PUBSUB_COMMANDS,
];

const BY_NAME = new Map(COMMANDS.map((command) => [command.name, command]));
const CONTAINERS = new Set(COMMANDS.flatMap(({ name }) => (name.includes('|') ? name.split('|', 1) : [])));
/** How much of a request an error quotes. */
const QUOTED_BYTES = 128;

/** @throws CommandError if there is no such command, or the number of arguments is wrong */
export function findCommand(args: Args): Command {
  const top = keyword(args[0]!);
  const isContainer = CONTAINERS.has(top);
  const name = isContainer && args.length > 1 ? `${top}|${keyword(args[1]!)}` : top;
  const command = isContainer || !top.includes('|') ? BY_NAME.get(name) : undefined;
  if (command === undefined)
    throw isContainer && name === top ? arityError(top) : unknownCommand(name, args, isContainer);
  if (command.arity < 0 ? args.length < -command.arity : args.length !== command.arity) throw arityError(name);
  return command;
}

/** Libraries detect a missing command by Valkey's error text, so Quorate's explanation comes after that text. */
function unknownCommand(name: string, args: Args, isContainer: boolean): CommandError {
  const limit = UNSUPPORTED.get(name);
  const [command, subcommand] = args.slice(0, 2).map((arg) => untilNul(arg.slice(0, QUOTED_BYTES)));
  const unknown = isContainer ? `ERR unknown subcommand '${subcommand}'` : `ERR unknown command '${command}'`;
  const ErrorClass = isContainer ? CommandError : UnknownCommandError;
  if (limit !== undefined) return new ErrorClass(`${unknown}: not supported; ${limit}`);
  if (isContainer) return new CommandError(`${unknown}. Try ${command!.toUpperCase()} HELP.`);
  let start = '';
  for (let at = 1; at < args.length && start.length < QUOTED_BYTES; at++)
    start += `'${untilNul(args[at]!.slice(0, QUOTED_BYTES - start.length))}' `;
  return new UnknownCommandError(`${unknown}, with args beginning with: ${start}`);
}
