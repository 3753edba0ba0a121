/** The table of all commands. Arity, key positions, permissions, COMMAND and the list in docs/redis.md follow from it. */

import { CommandError } from '../protocol/reply.ts';
import { arityError, keyword, UnknownCommandError, untilNul } from './arguments.ts';
import { HASH_COMMANDS, SET_COMMANDS } from './collections.ts';
import { BLOCK_COMMANDS, CONNECTION_COMMANDS } from './connection.ts';
import { DATABASE_COMMANDS } from './database.ts';
import type { Args, Command } from './definition.ts';
import { KEY_COMMANDS } from './keys.ts';
import { LIST_COMMANDS } from './lists.ts';
import { PUBSUB_COMMANDS } from './pubsub.ts';
import { SCRIPT_COMMANDS } from './scripting.ts';
import { introspectionCommands, SERVER_COMMANDS } from './server.ts';
import { SET_OPERATIONS } from './set-operations.ts';
import { SORTED_SET_COMMANDS } from './sorted-sets.ts';
import { STRING_COMMANDS } from './strings.ts';
import { UNSUPPORTED } from './unsupported.ts';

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
