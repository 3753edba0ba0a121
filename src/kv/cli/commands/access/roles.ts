/** `quorate roles`: lists, stores and deletes roles. */
import type { Argv } from 'yargs';
import { ACCESS_KINDS } from '../../../api/auth/access.ts';
import type { Grant, Limits } from '../../../client/index.ts';
import { ENC_OPTION, type GlobalOptions, valueOption, YES_OPTION } from '../../args/options.ts';
import { parseByteSize, parseInteger, parseKey } from '../../args/values.ts';
import { confirmChange } from '../../common/confirm.ts';
import { UsageError, withHints } from '../../common/errors.ts';
import { print } from '../../common/output.ts';
import { renderRoles } from '../../render/access.ts';
import { keyFields, plural } from '../../render/format.ts';
import { withClient } from '../with-client.ts';

const NAME = { type: 'string', demandOption: true, describe: 'Name of the role' } as const;
const SEE_LIST = "see 'quorate roles list'";
const HINTS = { not_found: SEE_LIST, conflict: SEE_LIST };

function parseGrants(access: Grant['access'], prefixes: string | undefined, enc: string): Grant[] {
  return (prefixes?.split(',') ?? []).map((text) => {
    // An unset variable in a script must not grant all keys.
    if (text === '') throw new UsageError(`--${access}: a prefix is empty; to grant all keys, use --all ${access}`);
    const { key: prefix, key_encoding: encoding } = keyFields(parseKey(text, enc));
    return encoding === 'utf8' ? { prefix, access } : { prefix, prefix_encoding: 'base64', access };
  });
}

function parseLimits(
  args: Readonly<Record<'maxRate' | 'maxInflight' | 'maxWatches', string | undefined>>,
): Limits | undefined {
  const { maxRate, maxInflight, maxWatches } = args;
  const limits = {
    ...(maxRate !== undefined && { requests_per_second: parseInteger('--max-rate', maxRate, 1, 1e9) }),
    ...(maxInflight !== undefined && { inflight_bytes: parseByteSize('--max-inflight', maxInflight) }),
    ...(maxWatches !== undefined && { watches: parseInteger('--max-watches', maxWatches, 0, 1e6) }),
  };
  return Object.keys(limits).length === 0 ? undefined : limits;
}

const listCommand = (yargs: Argv<GlobalOptions>) =>
  yargs.command(
    'list',
    'List roles with their grants',
    (command) => command,
    async (args) => {
      const roles = await withClient(args, (client) => client.admin.roles());
      await print(args.output, { roles }, (colors) => renderRoles(colors, roles));
    },
  );

const getCommand = (yargs: Argv<GlobalOptions>) =>
  yargs.command(
    'get <name>',
    'Show a role',
    (command) => command.positional('name', NAME),
    async (args) => {
      const role = await withClient(args, (client) => withHints(HINTS, () => client.admin.role(args.name)));
      await print(args.output, role, (colors) => renderRoles(colors, [role]));
    },
  );

const putCommand = (yargs: Argv<GlobalOptions>) =>
  yargs.command(
    'put <name>',
    'Create a role, or replace its grants and limits',
    (command) =>
      command
        .positional('name', NAME)
        .option('read', valueOption('Comma-separated prefixes that the role may read'))
        .option('readwrite', valueOption('Comma-separated prefixes that the role may read and write'))
        .option('append', valueOption('Comma-separated prefixes of logs that the role may append to and read'))
        .option('all', { choices: ACCESS_KINDS, requiresArg: true, describe: 'Grant this access to all keys' })
        .option('enc', ENC_OPTION)
        .option('max-rate', valueOption('Requests per second, for each token on each node'))
        .option('max-inflight', valueOption('Memory for requests and unread responses, such as 16MiB; likewise'))
        .option('max-watches', valueOption('Open watches; likewise'))
        .example('$0 roles put app --readwrite app/ --read shared/', 'A role for one application'),
    async (args) => {
      const grants = ACCESS_KINDS.flatMap((access) => parseGrants(access, args[access], args.enc));
      if (args.all !== undefined) grants.push({ prefix: '', access: args.all });
      const limits = parseLimits(args);
      if (grants.length === 0 && limits === undefined)
        throw new UsageError('roles put: give --read, --readwrite, --append, --all or a limit');
      const role = await withClient(args, (client) =>
        withHints(HINTS, () => client.admin.putRole(args.name, grants, { ...(limits && { limits }) })),
      );
      await print(args.output, role, (colors) => renderRoles(colors, [role]));
    },
  );

const deleteCommand = (yargs: Argv<GlobalOptions>) =>
  yargs.command(
    'delete <name>',
    'Delete a role and take it from all tokens',
    (command) => command.positional('name', NAME).option('yes', YES_OPTION),
    async ({ name, ...args }) => {
      await withClient(args, async (client) => {
        await confirmChange(client, args.yes, async () => {
          const { length } = (await client.admin.tokens()).filter(({ roles }) => roles.includes(name));
          return length === 0 ? null : `It will delete the role ${name}, and take it from ${plural(length, 'token')}.`;
        });
        await withHints(HINTS, () => client.admin.deleteRole(name));
      });
      await print(args.output, { name, deleted: true }, () => `deleted role ${name}`);
    },
  );

export const rolesCommand = (yargs: Argv<GlobalOptions>) =>
  yargs.command('roles', 'Manage roles, which grant access by key prefix', (command) =>
    deleteCommand(putCommand(getCommand(listCommand(command)))).demandCommand(
      1,
      'missing subcommand: list, get, put or delete',
    ),
  );
