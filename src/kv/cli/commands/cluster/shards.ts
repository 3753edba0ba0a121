/** `quorate shards members` and `quorate shards transfer-leader`. */
import type { Argv } from 'yargs';
import type { MembersView, QuorateClient } from '../../../client/index.ts';
import { booleanOption, type GlobalOptions, valueOption, WAIT_OPTION, YES_OPTION } from '../../args/options.ts';
import { parseNameLists } from '../../args/values.ts';
import { confirmChange } from '../../common/confirm.ts';
import { CliError, UsageError, withHints } from '../../common/errors.ts';
import { type Colors, print, warn } from '../../common/output.ts';
import { poll } from '../../common/poll.ts';
import { transfersIn, transferText, twoReplicaWarning } from '../../render/cluster.ts';
import { byteText, countText } from '../../render/format.ts';
import { progressLine } from '../../render/progress-line.ts';
import { renderTable } from '../../render/table.ts';
import { withClient } from '../with-client.ts';

interface Change {
  readonly add: readonly string[];
  readonly remove: readonly string[];
}

const listed = (names: readonly string[]): string => (names.length === 0 ? '-' : names.join(','));

function render(colors: Colors, { id, members, joining, leaving, waits_for }: MembersView): Promise<string> {
  const columns = ['SHARD', 'MEMBERS', 'JOINING', 'LEAVING', 'WAITING FOR'];
  const waits = waits_for === null ? '-' : colors.yellow(waits_for);
  return renderTable(colors, columns, [[id, listed(members), listed(joining), listed(leaving), waits]]);
}

const inProgress = ({ joining, leaving, waits_for }: MembersView): boolean =>
  joining.length > 0 || leaving.length > 0 || waits_for !== null;

const isApplied = ({ members }: MembersView, { add, remove }: Change): boolean =>
  add.every((node) => members.includes(node)) && !remove.some((node) => members.includes(node));

function progressText(view: MembersView): string {
  const { id, members, joining, leaving, waits_for } = view;
  if (!inProgress(view)) return `${id}: members are ${members.join(', ')}`;
  const parts = [
    joining.length === 0 ? '' : `${joining.join(', ')} joining`,
    leaving.length === 0 ? '' : `${leaving.join(', ')} leaving`,
    waits_for ?? '',
  ];
  return `${id}: ${parts.filter((part) => part !== '').join('; ')}`;
}

/** Describes the shard's snapshots in flight. Empty if there are none or the status is unavailable. */
async function transfersText(client: QuorateClient, { id, joining }: MembersView): Promise<string> {
  const cluster = joining.length === 0 ? null : await client.admin.cluster().catch(() => null);
  return cluster === null ? '' : transfersIn(cluster, [id]).map(transferText).join('; ');
}

/** Long enough for failure detection and for the change to reach every node. */
const STALL_MS = 10_000;

async function waitForChange(
  client: QuorateClient,
  shard: string,
  started: MembersView,
  change: Change,
): Promise<MembersView> {
  const line = await progressLine(null);
  let waitedFor = started.waits_for;
  let transfers = '';
  return poll({
    initial: started,
    async fetch() {
      const view = await client.admin.members(shard);
      transfers = await transfersText(client, view);
      return view;
    },
    // A node with an older map also reports no change in progress, so check the members too.
    isDone: (view) => !inProgress(view) && isApplied(view, change),
    onUpdate(view) {
      waitedFor = view.waits_for ?? waitedFor;
      line.show(transfers || progressText(view));
    },
    progressKey: progressText,
    stallMs: STALL_MS,
    onStall(view) {
      if (inProgress(view)) {
        line.note(`still waiting: ${progressText(view)}; ${transfers || "see 'quorate status'"}`);
        return;
      }
      // The text begins with who or what started the change, which would read as who aborted it.
      const why = waitedFor === null ? '' : ` (${waitedFor.replace(/^[^:]*: /, '')})`;
      throw new CliError(`membership change aborted${why}; ${progressText(view)}; 'quorate events' shows the reason`);
    },
  }).finally(() => line.end());
}

async function changeText(client: QuorateClient, shard: string, { add, remove }: Change): Promise<string> {
  const { keys = null, bytes = null } = (await client.admin.cluster()).shards.find(({ id }) => id === shard) ?? {};
  const steps = [
    add.length > 0 && `copied to ${add.join(', ')}`,
    remove.length > 0 && `deleted from ${remove.join(', ')}`,
  ];
  return `${shard} (${countText(keys)} keys, ${byteText(bytes)}) is ${steps.filter(Boolean).join(' and ')}.`;
}

const shardsMembersCommand = (yargs: Argv<GlobalOptions>) =>
  yargs.command(
    'members <shard>',
    'Show or change the members of a shard',
    (command) =>
      command
        .positional('shard', { type: 'string', demandOption: true, describe: 'Shard ID, e.g. s1' })
        .option('add', valueOption('Nodes to add, e.g. n4,n5'))
        .option('remove', valueOption('Nodes to remove, e.g. n1'))
        .option('cancel', booleanOption('Abort the change in progress'))
        .option('wait', WAIT_OPTION)
        .option('yes', YES_OPTION)
        .example('$0 shards members s1 --add n4 --remove n1', 'Move a replica from n1 to n4'),
    async (args) => {
      const { shard, wait } = args;
      const { add = [], remove = [] } = parseNameLists({ add: args.add, remove: args.remove });
      const hints = {
        conflict: `see 'quorate shards members ${shard}' and 'quorate reshard status'`,
        outcome_unknown: `check 'quorate shards members ${shard}' before retrying`,
      };
      if (args.cancel && add.length + remove.length > 0)
        throw new UsageError('--cancel: cannot be combined with --add or --remove');
      const view = await withClient(args, async (client) => {
        if (args.cancel) {
          const aborted = await client.admin.cancelMemberChange(shard);
          return wait ? waitForChange(client, shard, aborted, { add, remove }) : aborted;
        }
        if (add.length + remove.length === 0) return client.admin.members(shard);
        await confirmChange(client, args.yes, () => changeText(client, shard, { add, remove }));
        const started = await withHints(hints, () => client.admin.changeMembers(shard, { add, remove }));
        return wait ? waitForChange(client, shard, started, { add, remove }) : started;
      });
      const warning = add.length + remove.length === 0 ? null : twoReplicaWarning([view]);
      if (warning !== null) warn(warning);
      await print(args.output, view, (colors) => render(colors, view));
    },
  );

const shardsTransferLeaderCommand = (yargs: Argv<GlobalOptions>) =>
  yargs.command(
    'transfer-leader <shard>',
    'Transfer leadership to another member',
    (command) =>
      command
        .positional('shard', { type: 'string', demandOption: true, describe: 'Shard ID, e.g. s1' })
        .option('to', { type: 'string', requiresArg: true, demandOption: true, describe: 'New leader, e.g. n2' })
        .example('$0 shards transfer-leader s1 --to n2', 'Make n2 the leader of s1'),
    async (args) => {
      const { shard, to } = args;
      // The server returns invalid_argument for a malformed ID and for a non-member. Only the first is a usage error.
      if (!/^s[1-9][0-9]{0,8}$/.test(shard)) {
        throw new UsageError(`shard: must be an ID such as s1, not ${JSON.stringify(shard)}`);
      }
      const hints = {
        conflict: `see 'quorate shards members ${shard}' for the change in progress`,
        invalid_argument: `see 'quorate shards members ${shard}' for eligible nodes`,
      };
      const view = await withClient(args, (client) => withHints(hints, () => client.admin.transferLeader(shard, to)));
      await print(args.output, view, (colors) => `${view.id}  leader ${colors.bold(view.leader)}  term ${view.term}`);
    },
  );

export const shardsCommand = (yargs: Argv<GlobalOptions>) =>
  yargs.command('shards', 'Manage shard members and leaders', (command) =>
    shardsTransferLeaderCommand(shardsMembersCommand(command)).demandCommand(
      1,
      'missing subcommand: members or transfer-leader',
    ),
  );
