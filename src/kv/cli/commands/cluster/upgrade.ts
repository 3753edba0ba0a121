/** `quorate upgrade`: shows or finalizes a rolling upgrade. */

import type { Argv } from 'yargs';
import type { QuorateClient, UpgradeView } from '../../../client/index.ts';
import type { GlobalOptions } from '../../args/options.ts';
import { withHints } from '../../common/errors.ts';
import { type Colors, info, print } from '../../common/output.ts';
import { poll } from '../../common/poll.ts';
import { countText } from '../../render/format.ts';
import { renderTable } from '../../render/table.ts';
import { withClient } from '../with-client.ts';

async function render(colors: Colors, view: UpgradeView): Promise<string> {
  const columns = ['NODE', 'SUPPORTS', 'PLEDGED'];
  const rows = view.nodes.map((node) => [node.id, countText(node.supported_level), countText(node.pledged_level)]);
  return [
    view.state === 'finalized' ? colors.green(view.detail) : colors.yellow(view.detail),
    `state ${view.state}  active level ${view.level}  newest level ${view.newest_level}`,
    '',
    await renderTable(colors, columns, rows),
  ].join('\n');
}

async function finalize(client: QuorateClient): Promise<UpgradeView> {
  return poll({
    initial: await client.admin.finalizeUpgrade(),
    fetch: () => client.admin.upgradeStatus(),
    isDone: ({ state }) => state !== 'finalizing',
    onStall: ({ detail }) => info(`${detail}; see 'quorate status' for shards without a leader`),
  });
}

type Call = (client: QuorateClient) => Promise<UpgradeView>;

async function run(args: GlobalOptions, call: Call): Promise<void> {
  const view = await withHints({ conflict: "see 'quorate upgrade status'" }, () => withClient(args, call));
  await print(args.output, view, (colors) => render(colors, view));
}

export const upgradeCommand = (yargs: Argv<GlobalOptions>) =>
  yargs.command('upgrade', 'Show or finalize a rolling upgrade', (upgrade) =>
    upgrade
      .command(
        ['status', '$0'],
        'Show the feature level of the cluster and its nodes',
        (command) => command.example('$0 upgrade status', 'Check whether every node runs the new build'),
        (args) => run(args, (client) => client.admin.upgradeStatus()),
      )
      .command(
        'finalize',
        'Enable the new features; this rules out a downgrade',
        (command) => command.example('$0 upgrade finalize', 'Finalize after upgrading every node'),
        (args) => run(args, finalize),
      ),
  );
