/** `quorate events`: lists recent changes of peers, leaders and plans, and other events that the nodes logged. */

import type { Argv } from 'yargs';
import { EVENTS_KEPT } from '../../../api/limits/cluster-limits.ts';
import { listText } from '../../../api/text/list.ts';
import type { EventView } from '../../../client/index.ts';
import { type GlobalOptions, valueOption } from '../../args/options.ts';
import { parseInteger } from '../../args/values.ts';
import { type Colors, print, warn } from '../../common/output.ts';
import { printable } from '../../render/format.ts';
import { renderTable } from '../../render/table.ts';
import { withClient } from '../with-client.ts';

/** Appends the fields that the message does not mention. */
function describe({ message, fields }: EventView): string {
  const details = Object.entries(fields)
    .filter(([name, value]) => name === 'term' || (name !== 'event' && !message.includes(value)))
    .map(([name, value]) => (name === 'reason' || name === 'cause' ? value : `${name} ${value}`));
  return printable(Buffer.from(details.length === 0 ? message : `${message} (${details.join(', ')})`));
}

function render(colors: Colors, events: readonly EventView[]): Promise<string> | string {
  if (events.length === 0) return 'no events';
  const levels = { info: 'info', warn: colors.yellow('warn'), error: colors.red('error') };
  const columns = ['TIME', 'LEVEL', 'NODES', 'EVENT'];
  const rows = events.map((event) => [
    event.time,
    levels[event.level],
    listText(event.nodes, 5).replaceAll(', ', ','),
    describe(event),
  ]);
  return renderTable(colors, columns, rows.reverse());
}

export const eventsCommand = (yargs: Argv<GlobalOptions>) =>
  yargs.command(
    'events',
    'List recent cluster events',
    (command) =>
      command
        .option('limit', { ...valueOption('Maximum number of events'), default: '50' })
        .option('level', { ...valueOption('Lowest level to list'), choices: ['info', 'warn', 'error'] as const })
        .example('$0 events --level warn', 'List recent problems'),
    async (args) => {
      const limit = parseInteger('--limit', args.limit, 1, EVENTS_KEPT);
      const view = await withClient(args, (client) => client.admin.events({ limit, level: args.level }));
      await print(args.output, view, (colors) => render(colors, view.events));
      if (view.missing_nodes.length > 0)
        warn(`no response from ${view.missing_nodes.join(', ')}; events may be missing`);
    },
  );
