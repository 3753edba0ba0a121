/** `quorate map`: shows slot ownership. */
import type { Argv } from 'yargs';
import { countSlots } from '../../../../shardctrl/model/slot-ranges.ts';
import type { MapView } from '../../../client/index.ts';
import { booleanOption, type GlobalOptions, valueOption } from '../../args/options.ts';
import { parseInteger } from '../../args/values.ts';
import { type Colors, print } from '../../common/output.ts';
import { hasWeights, labelText, shorten, slotRanges } from '../../render/format.ts';
import { leadersOf, renderRing } from '../../render/ring.ts';
import { numeric, renderTable } from '../../render/table.ts';
import { withClient } from '../with-client.ts';

async function render(colors: Colors, view: MapView): Promise<string> {
  const weighted = hasWeights(view.shards);
  const shards = view.shards.map(({ id, slots, members, weight = 1 }) => [
    id,
    String(countSlots(slotRanges(slots))),
    ...(weighted ? [String(weight)] : []),
    members.join(','),
    slots === '' ? '-' : shorten(slots, 80),
  ]);
  const nodes = view.nodes.map(({ id, http, peer, labels }) => [id, http, peer, labelText(labels)]);
  return [
    `cluster ${view.cluster_id}  epoch ${view.epoch}`,
    '',
    await renderTable(
      colors,
      ['SHARD', numeric('COUNT'), ...(weighted ? [numeric('WEIGHT')] : []), 'MEMBERS', 'SLOTS'],
      shards,
    ),
    '',
    await renderTable(colors, ['NODE', 'HTTP', 'PEER', 'LABELS'], nodes),
  ].join('\n');
}

export const mapCommand = (yargs: Argv<GlobalOptions>) =>
  yargs.command(
    'map',
    'Show which shard owns which slots',
    (command) =>
      command
        .option('epoch', valueOption('Show the map at an earlier epoch'))
        .option('ring', booleanOption('Draw the distribution of slots, replicas and leaders'))
        .example('$0 map --ring', 'Check how evenly the cluster is laid out'),
    async (args) => {
      const epoch =
        args.epoch === undefined ? undefined : parseInteger('--epoch', args.epoch, 0, Number.MAX_SAFE_INTEGER);
      const ring = args.ring && args.output === 'table';
      const { view, leaders } = await withClient(args, async (client) => ({
        view: await client.admin.map(epoch === undefined ? {} : { epoch }),
        // Leaders are not part of the map, so they are known only for the current epoch.
        leaders: ring && epoch === undefined ? leadersOf(await client.admin.cluster()) : null,
      }));
      await print(args.output, view, (colors) => (ring ? renderRing(colors, view, leaders) : render(colors, view)));
    },
  );
