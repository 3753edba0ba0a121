import type { Argv } from 'yargs';
import type { MembersView, QuorateClient } from '../../../client/index.js';
import { type GlobalOptions, parseNameLists } from '../../args/values.js';
import { CliError, withHints } from '../../common/errors.js';
import { type Colors, print, renderTable, warn } from '../../common/output.js';
import { poll } from '../../common/poll.js';
import { twoReplicaWarning } from '../../pair-text.js';
import { progressLine } from '../../render/progress-line.js';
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

export const shardsMembersCommand = (yargs: Argv<GlobalOptions>) =>
  yargs.command(
    'members <shard>',
    'show the members of a shard, or change them and wait until it is done',
    (command) =>
      command
        .positional('shard', { type: 'string', demandOption: true, describe: 'like s1' })
        .option('add', { type: 'string', requiresArg: true, describe: 'nodes that are to be members, like n4,n5' })
        .option('remove', { type: 'string', requiresArg: true, describe: 'members that are to go, like n1' })
        .option('wait', { type: 'boolean', default: true, describe: '--no-wait: only begin' })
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
