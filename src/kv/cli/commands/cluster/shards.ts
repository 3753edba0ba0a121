import type { Argv } from 'yargs';
import type { MembersView, QuorateClient } from '../../../client/index.js';
import { type GlobalOptions, valueOption, WAIT_OPTION } from '../../args/options.js';
import { parseNameLists } from '../../args/values.js';
import { CliError, UsageError, withHints } from '../../common/errors.js';
import { type Colors, print, warn } from '../../common/output.js';
import { poll } from '../../common/poll.js';
import { twoReplicaWarning } from '../../render/cluster.js';
import { progressLine } from '../../render/progress-line.js';
import { renderTable } from '../../render/table.js';
import { withClient } from '../with-client.js';

interface Change {
  readonly add: readonly string[];
  readonly remove: readonly string[];
}

const listed = (names: readonly string[]): string => (names.length === 0 ? '-' : names.join(','));

function render(colors: Colors, { id, members, joining, leaving, waits_for }: MembersView): Promise<string> {
  const columns = ['SHARD', 'MEMBERS', 'JOINING', 'LEAVING', 'WAITS FOR'].map((title) => ({ title }));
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

/** A node that is away is known as such by then, and a change that is under way has been heard of by all. */
const STALL_MS = 10_000;

async function waitForChange(
  client: QuorateClient,
  shard: string,
  started: MembersView,
  change: Change,
): Promise<MembersView> {
  const line = await progressLine(null);
  let waitedFor = started.waits_for;
  try {
    return await poll({
      initial: started,
      fetch: () => client.members(shard),
      // A node that has not heard of the change yet shows none under way: only the members tell.
      isDone: (view) => !inProgress(view) && isApplied(view, change),
      onUpdate(view) {
        waitedFor = view.waits_for ?? waitedFor;
        line.show(progressText(view));
      },
      progressKey: progressText,
      stallMs: STALL_MS,
      onStall(view) {
        if (inProgress(view)) {
          line.note(`still waiting: ${progressText(view)}; 'quorate status' tells more`);
          return;
        }
        const why = waitedFor === null ? '' : ` (${waitedFor})`;
        throw new CliError(`the change has been given up${why}; ${progressText(view)}`);
      },
    });
  } finally {
    line.end();
  }
}

const shardsMembersCommand = (yargs: Argv<GlobalOptions>) =>
  yargs.command(
    'members <shard>',
    'show the members of a shard, or change them and wait until it is done',
    (command) =>
      command
        .positional('shard', { type: 'string', demandOption: true, describe: 'like s1' })
        .option('add', valueOption('nodes that are to be members, like n4,n5'))
        .option('remove', valueOption('members that are to go, like n1'))
        .option('wait', WAIT_OPTION)
        .example('$0 shards members s1 --add n4 --remove n1', 'move a replica from n1 to n4'),
    async (args) => {
      const { shard, wait } = args;
      const { add = [], remove = [] } = parseNameLists({ add: args.add, remove: args.remove });
      const hints = {
        conflict: `'quorate shards members ${shard}' and 'quorate reshard status' show what is in progress`,
        outcome_unknown: `look at 'quorate shards members ${shard}' before you try again`,
      };
      const view = await withClient(args, async (client) => {
        if (add.length + remove.length === 0) return client.members(shard);
        const started = await withHints(hints, () => client.changeMembers(shard, { add, remove }));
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
    'give the leadership of a shard to another member',
    (command) =>
      command
        .positional('shard', { type: 'string', demandOption: true, describe: 'like s1' })
        .option('to', { type: 'string', requiresArg: true, demandOption: true, describe: 'the member, like n2' })
        .example('$0 shards transfer-leader s1 --to n2', 'n2 leads s1'),
    async (args) => {
      const { shard, to } = args;
      // For a node this and somebody who is no member are both an invalid argument; only about the second is there something to do.
      if (!/^s[1-9][0-9]{0,8}$/.test(shard)) {
        throw new UsageError(`shard: must be a name like s1, not ${JSON.stringify(shard)}`);
      }
      const hints = {
        conflict: `'quorate shards members ${shard}' shows what is in progress`,
        invalid_argument: `'quorate shards members ${shard}' shows who could lead`,
      };
      const view = await withClient(args, (client) => withHints(hints, () => client.transferLeader(shard, to)));
      await print(args.output, view, (colors) => `${view.id}  leader ${colors.bold(view.leader)}  term ${view.term}`);
    },
  );

export const shardsCommand = (yargs: Argv<GlobalOptions>) =>
  yargs.command('shards', 'members and leaders of shards', (command) =>
    shardsTransferLeaderCommand(shardsMembersCommand(command)).demandCommand(
      1,
      'name what to do: members or transfer-leader',
    ),
  );
