/** `quorate lease`: creates, renews, shows, lists and revokes leases. */
import { once } from 'node:events';
import type { Argv } from 'yargs';
import type { LeaseListView } from '../../../api/index.ts';
import { formatDuration } from '../../../api/text/duration.ts';
import type { LeaseGrant, QuorateClient } from '../../../client/index.ts';
import { booleanOption, type GlobalOptions, valueOption, YES_OPTION } from '../../args/options.ts';
import { parseDuration } from '../../args/values.ts';
import { confirmChange } from '../../common/confirm.ts';
import { CliError } from '../../common/errors.ts';
import { info, print } from '../../common/output.ts';
import { waitForSignal } from '../../common/stop-signals.ts';
import { durationText, keyFields, plural, printable } from '../../render/format.ts';
import { renderTable } from '../../render/table.ts';
import { withClient } from '../with-client.ts';

const withId = (command: Argv<GlobalOptions>) =>
  command.positional('id', { type: 'string', demandOption: true, describe: "The id that 'lease grant' printed" });

const fieldsOf = ({ id, ttlMs }: LeaseGrant) => ({ id, ttl: formatDuration(ttlMs) });

const notFound = (id: string) => new CliError(`lease not found: ${id}`);

async function keepAlive(client: QuorateClient, id: string, revoke: boolean): Promise<void> {
  const lease = await client.keepLease(id);
  const stopped = waitForSignal(['SIGINT', 'SIGTERM'], () => process.exit());
  info(`renewing lease ${id}; press Ctrl-C to stop`);
  if (lease.held) await Promise.race([stopped, once(lease.signal, 'abort')]);
  lease.signal.throwIfAborted();
  if (revoke) await lease.revoke();
}

async function allLeases(client: QuorateClient): Promise<LeaseListView['leases']> {
  const pages = [await client.admin.listLeases()];
  for (let from = pages[0]!.next; from !== undefined; from = pages.at(-1)!.next)
    pages.push(await client.admin.listLeases({ from }));
  return pages.flatMap(({ leases }) => leases);
}

/** Returns null if no key would be deleted. */
async function revocationText(client: QuorateClient, id: string, force: boolean): Promise<string | null> {
  // The lease of another token cannot be inspected.
  const lease = await client.inspectLease(id).catch((error: unknown) => (force ? null : Promise.reject(error)));
  if (lease === null) return force ? `It will end the lease ${id}, and delete all its keys and locks.` : null;
  const { length } = lease.keys;
  return length === 0
    ? null
    : `It will end the lease ${id}, and delete ${plural(length, 'key or lock', 'keys and locks')}.`;
}

const subcommands = (yargs: Argv<GlobalOptions>) =>
  yargs
    .command(
      'grant',
      'Create a lease and print its id',
      (command) =>
        command
          .option('ttl', { ...valueOption('How long the lease lasts without a renewal'), default: '15s' })
          .example('$0 put up/api-1 10.0.0.7 --lease "$($0 lease grant --ttl 1m)"', 'Write a key with a new lease'),
      async (args) => {
        const ttlMs = parseDuration('--ttl', args.ttl);
        const lease = await withClient(args, (client) => client.grantLease({ ttlMs }));
        await print(args.output, fieldsOf(lease), () => lease.id);
      },
    )
    .command('renew <id>', 'Restart the TTL of a lease', withId, async (args) => {
      const lease = fieldsOf(await withClient(args, (client) => client.renewLease(args.id)));
      await print(args.output, lease, (colors) => `${colors.green('renewed')} ${lease.id}  ttl ${lease.ttl}`);
    })
    .command(
      'keep-alive <id>',
      'Renew a lease until interrupted; fails if it is lost',
      (command) => withId(command).option('revoke', booleanOption('Revoke the lease when interrupted')),
      (args) => withClient(args, (client) => keepAlive(client, args.id, args.revoke)),
    )
    .command('show <id>', 'Show the remaining time and the keys of a lease', withId, async (args) => {
      const lease = await withClient(args, (client) => client.inspectLease(args.id));
      if (lease === null) throw notFound(args.id);
      const { expiresInMs, keys } = lease;
      const view = { ...fieldsOf(lease), expires_in: expiresInMs, keys: keys.map(keyFields) };
      const summary = `${view.id}  ttl ${view.ttl}  expires in ${durationText(expiresInMs)}  ${plural(keys.length, 'key')}`;
      await print(args.output, view, () => [summary, ...keys.map(printable)].join('\n'));
    })
    .command(
      'list',
      'List the leases of all tokens; needs the admin role',
      () => {},
      async (args) => {
        const leases = await withClient(args, allLeases);
        const columns = ['ID', 'TTL', 'EXPIRES IN', 'TOKEN'];
        const rows = leases.map(({ id, ttl, expires_in, token }) => [id, ttl, durationText(expires_in), token ?? '-']);
        await print(args.output, { leases }, (colors) => renderTable(colors, columns, rows));
      },
    )
    .command(
      'revoke <id>',
      'End a lease and delete its keys',
      (command) =>
        withId(command)
          .option('force', booleanOption('End the lease of another token; needs the admin role'))
          .option('yes', YES_OPTION),
      async ({ id, ...args }) => {
        await withClient(args, async (client) => {
          await confirmChange(client, args.yes, () => revocationText(client, id, args.force));
          if (args.force) await client.admin.endLease(id);
          else if (!(await client.revokeLease(id))) throw notFound(id);
        });
        await print(args.output, { id, deleted: true }, (colors) => `${colors.green('revoked')} ${id}`);
      },
    );

export const leaseCommand = (yargs: Argv<GlobalOptions>) =>
  yargs.command('lease', 'Keep keys alive together', (command) =>
    subcommands(command).demandCommand(1, 'missing subcommand: grant, renew, keep-alive, show, list or revoke'),
  );
