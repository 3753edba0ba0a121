/** Renders `quorate map --ring`: the slot space as a bar with one letter per shard, then shard and node tables. */

import { countSlots, SLOT_COUNT, type SlotRanges } from '../../../shardctrl/model/slot-ranges.ts';
import type { ClusterView, MapView } from '../../client/index.ts';
import type { Colors } from '../common/output.ts';
import { percentText, shorten, slotRanges } from './format.ts';
import { numeric, renderTable } from './table.ts';

const CELLS = 64;
const CELL_SLOTS = SLOT_COUNT / CELLS;

const LETTERS = 'ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789';
const UNOWNED = '.';
/** The scale labels the first slot of each quarter. */
const QUARTERS = 4;

/** Letters repeat when there are more shards than letters. */
const letterOf = (index: number): string => LETTERS[index % LETTERS.length] ?? UNOWNED;

function shardColor(colors: Colors, index: number, text: string): string {
  const palette = [colors.cyan, colors.yellow, colors.magenta, colors.green, colors.blue, colors.red];
  return palette[index % palette.length]?.(text) ?? text;
}

/** Returns, per cell, the index of the shard that owns most of its slots (the first on a tie), or null if unowned. */
export function cellOwners(shards: readonly SlotRanges[]): (number | null)[] {
  const maxCounts = new Array<number>(CELLS).fill(0);
  const owners = new Array<number | null>(CELLS).fill(null);
  shards.forEach((ranges, index) => {
    const counts = new Array<number>(CELLS).fill(0);
    for (const [first, last] of ranges) {
      for (let slot = first; slot <= last; slot++) counts[Math.floor(slot / CELL_SLOTS)]! += 1;
    }
    counts.forEach((count, cell) => {
      if (count <= maxCounts[cell]!) return;
      maxCounts[cell] = count;
      owners[cell] = index;
    });
  });
  return owners;
}

/** Renders the bar with its scale below. */
function slotBar(colors: Colors, shards: readonly SlotRanges[]): string {
  const bar = cellOwners(shards)
    .map((owner) => (owner === null ? colors.dim(UNOWNED) : shardColor(colors, owner, letterOf(owner))))
    .join('');
  const quarter = (at: number): string => String((at * SLOT_COUNT) / QUARTERS).padEnd(CELLS / QUARTERS);
  const scale = Array.from({ length: QUARTERS }, (_, at) => quarter(at)).join('');
  return `${bar}\n${colors.dim(scale.trimEnd())}`;
}

/** Leader node by shard ID. Null for a past epoch. */
type Leaders = ReadonlyMap<string, string> | null;

export const leadersOf = (view: ClusterView): Leaders =>
  new Map(view.shards.flatMap(({ id, leader }) => (leader === null ? [] : [[id, leader] as const])));

const SHARDS_WIDTH = 80;

/** Returns `4 to 6`, or `5` if all counts are equal. */
function rangeText(counts: readonly number[]): string {
  if (counts.length === 0) return '-';
  const [min, max] = [Math.min(...counts), Math.max(...counts)];
  return min === max ? String(min) : `${min} to ${max}`;
}

const SHARD_COLUMNS = [' ', 'SHARD', numeric('SLOTS'), numeric('SHARE'), 'MEMBERS'];

function renderShards(colors: Colors, { shards }: MapView, leaders: Leaders): Promise<string> {
  const rows = shards.map(({ id, slots, members }, index) => {
    const count = countSlots(slotRanges(slots));
    const leader = leaders?.get(id);
    return [
      shardColor(colors, index, letterOf(index)),
      id,
      String(count),
      percentText(count / SLOT_COUNT),
      members.map((node) => (node === leader ? colors.bold(`${node}*`) : node)).join(', '),
    ];
  });
  return renderTable(colors, SHARD_COLUMNS, rows);
}

const NODE_COLUMNS = ['NODE', numeric('REPLICAS'), numeric('LEADERS'), 'SHARDS'];

interface NodeShards {
  readonly node: string;
  readonly shards: readonly string[];
  readonly leads: ReadonlySet<string>;
}

function shardsByNode({ nodes, shards }: MapView, leaders: Leaders): NodeShards[] {
  return nodes.map(({ id: node }) => {
    const hosted = shards.filter(({ members }) => members.includes(node)).map(({ id }) => id);
    return { node, shards: hosted, leads: new Set(hosted.filter((id) => leaders?.get(id) === node)) };
  });
}

function renderNodes(colors: Colors, hosted: readonly NodeShards[], leaders: Leaders): Promise<string> {
  const rows = hosted.map(({ node, shards, leads }) => [
    node,
    String(shards.length),
    leaders === null ? '-' : String(leads.size),
    shorten(shards.map((id) => (leads.has(id) ? `${id}*` : id)).join(' '), SHARDS_WIDTH),
  ]);
  return renderTable(colors, NODE_COLUMNS, rows);
}

function summaryLine({ shards }: MapView, hosted: readonly NodeShards[], leaders: Leaders): string {
  const slots = rangeText(shards.map((shard) => countSlots(slotRanges(shard.slots))));
  const replicas = rangeText(hosted.map((each) => each.shards.length));
  const leads = leaders === null ? '' : `; leaders per node: ${rangeText(hosted.map((each) => each.leads.size))}`;
  return `slots per shard: ${slots}; replicas per node: ${replicas}${leads}`;
}

export async function renderRing(colors: Colors, view: MapView, leaders: Leaders): Promise<string> {
  const hosted = shardsByNode(view, leaders);
  const star = leaders === null ? '' : ', * = leader';
  return [
    `cluster ${view.cluster_id}  epoch ${view.epoch}  (${CELL_SLOTS} slots per cell${star})`,
    '',
    slotBar(
      colors,
      view.shards.map((shard) => slotRanges(shard.slots)),
    ),
    '',
    await renderShards(colors, view, leaders),
    '',
    await renderNodes(colors, hosted, leaders),
    '',
    summaryLine(view, hosted, leaders),
  ].join('\n');
}
