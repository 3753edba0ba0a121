/** `quorate tokens`: creates, lists and revokes tokens, and describes the one in use. */
import { existsSync } from 'node:fs';
import type { Argv } from 'yargs';
import type { NewTokenView, QuorateClient } from '../../../client/index.ts';
import { writeSecretFile } from '../../../config/secret-file.ts';
import { booleanOption, type GlobalOptions, valueOption } from '../../args/options.ts';
import { parseDuration, parseNameLists } from '../../args/values.ts';
import { CliError, withHints } from '../../common/errors.ts';
import { info, print } from '../../common/output.ts';
import { renderIdentity, renderTokens } from '../../render/access.ts';
import { withClient } from '../with-client.ts';

const SEE_LIST = "see 'quorate tokens list'";
const HINTS = { not_found: SEE_LIST, conflict: SEE_LIST };

async function saveOrRevoke(client: QuorateClient, { id, token }: NewTokenView, file: string): Promise<void> {
  try {
    writeSecretFile(file, `${token}\n`);
  } catch (error) {
    await client.admin.revokeToken(id);
    const { code, message } = error as NodeJS.ErrnoException;
    throw new CliError(`cannot write ${file} (${code ?? message}); the token was revoked`);
  }
}

const createCommand = (yargs: Argv<GlobalOptions>) =>
  yargs.command(
    'create <name>',
    'Create a token and print its secret, which is shown only once',
    (command) =>
      command
        .positional('name', { type: 'string', demandOption: true, describe: 'Names the holder in the audit log' })
        .option('roles', { ...valueOption('Comma-separated roles'), demandOption: true })
        .option('ttl', valueOption('Lifetime, e.g. 90d (default: no expiry)'))
        .option('file', valueOption('Write the secret to this file, with mode 0600, instead of printing it'))
        .option('overwrite', booleanOption('With --file, replace a file that exists'))
        .example('$0 tokens create web --roles app --ttl 90d --file web.token', 'A token for one application'),
    async ({ name, file, ...args }) => {
      const { roles = [] } = parseNameLists({ roles: args.roles });
      const ttlMs = args.ttl === undefined ? undefined : parseDuration('--ttl', args.ttl);
      if (file !== undefined && !args.overwrite && existsSync(file)) {
        throw new CliError(`${file} already exists; use --overwrite to replace it`);
      }
      const { token, ...view } = await withClient(args, async (client) => {
        const created = await withHints(HINTS, () => client.admin.createToken({ name, roles, ttlMs }));
        if (file !== undefined) await saveOrRevoke(client, created, file);
        return created;
      });
      if (file !== undefined) return print(args.output, view, () => `created token ${view.id} in ${file}`);
      // Only the secret goes to stdout, so that a script can capture it.
      if (args.output === 'table') info(`created token ${view.id}; its secret is shown only once`);
      await print(args.output, { ...view, token }, () => token);
    },
  );

const listCommand = (yargs: Argv<GlobalOptions>) =>
  yargs.command(
    'list',
    "List valid tokens, except those in the nodes' token files",
    (command) => command,
    async (args) => {
      const tokens = await withClient(args, (client) => client.admin.tokens());
      await print(args.output, { tokens }, (colors) => renderTokens(colors, tokens));
    },
  );

const revokeCommand = (yargs: Argv<GlobalOptions>) =>
  yargs.command(
    'revoke <id>',
    'Revoke a token and end its watches',
    (command) => command.positional('id', { type: 'string', demandOption: true, describe: 'ID of the token' }),
    async ({ id, ...args }) => {
      await withClient(args, (client) => withHints(HINTS, () => client.admin.revokeToken(id)));
      await print(args.output, { id, deleted: true }, () => `revoked token ${id}`);
    },
  );

const whoamiCommand = (yargs: Argv<GlobalOptions>) =>
  yargs.command(
    'whoami',
    'Show the token in use and its rights',
    (command) => command,
    async (args) => {
      const identity = await withClient(args, (client) => client.admin.whoami());
      await print(args.output, identity, () => renderIdentity(identity));
    },
  );

export const tokensCommand = (yargs: Argv<GlobalOptions>) =>
  yargs.command('tokens', 'Create, list and revoke tokens', (command) =>
    whoamiCommand(revokeCommand(listCommand(createCommand(command)))).demandCommand(
      1,
      'missing subcommand: create, list, revoke or whoami',
    ),
  );
