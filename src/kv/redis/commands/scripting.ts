/** The commands for Lua scripts. Those that run or compile one have no function: see `Session.scripts`. */
import { CommandError, OK } from '../protocol/reply.ts';
import { keyword } from './arguments.ts';
import { defineCommands } from './definition.ts';

export const SCRIPT_COMMANDS = defineCommands('scripting', [
  ...['eval', 'eval_ro', 'evalsha', 'evalsha_ro'].map(
    (name) => ({ name, arity: -3, keys: { countAt: 2 }, access: 'read' }) as const,
  ),
  { name: 'script|load', arity: 3 },
  {
    name: 'script|exists',
    arity: -3,
    serve: async ({ scripts }, args) => (await scripts.exist(args.slice(2))).map(Number),
  },
  {
    name: 'script|flush',
    arity: -2,
    async serve({ scripts }, args) {
      if (args.length > 3 || !['sync', 'async'].includes(keyword(args[2] ?? 'sync')))
        throw new CommandError('ERR SCRIPT FLUSH only support SYNC|ASYNC option');
      await scripts.flush();
      return OK;
    },
  },
  // There is nothing to kill: scripts run in their own threads, and each is stopped at the time limit.
  { name: 'script|kill', arity: 2, serve: () => ({ error: 'NOTBUSY No scripts in execution right now.' }) },
]);
