/** Renders the request rates of shards and of the hottest slots and keys. */
import type { HotView } from '../../client/index.ts';
import type { Colors } from '../common/output.ts';
import { percentText, printable } from './format.ts';
import { numeric, renderTable } from './table.ts';

const SHARDS = ['SHARD', numeric('READS/S'), numeric('WRITES/S'), numeric('SHARE')];
const SLOTS = [numeric('SLOT'), ...SHARDS];
const KEYS = ['KEY', numeric('SLOT'), 'SHARD', numeric('REQ/S'), numeric('±')];
const WAITS = ['CONTENDED KEY', numeric('SLOT'), 'SHARD', numeric('WAITS/S'), numeric('±')];

/** Rates are estimates, so more digits would mislead. */
const rateText = (rate: number): string => rate.toFixed(rate < 10 ? 1 : 0);

const loadCells = (load: HotView['shards' | 'slots'][number]): string[] => [
  rateText(load.reads_per_s),
  rateText(load.writes_per_s),
  percentText(load.share),
];

function keyCells(key: Omit<HotView['keys'][number], 'requests_per_s'>, rate: number): string[] {
  const name = printable(Buffer.from(key.key, key.key_encoding));
  return [name, String(key.slot), key.shard, rateText(rate), rateText(key.error_per_s)];
}

export async function renderHot(colors: Colors, view: HotView): Promise<string> {
  const shards = view.shards.map((shard) => [shard.id, ...loadCells(shard)]);
  const slots = view.slots.map((slot) => [String(slot.slot), slot.shard, ...loadCells(slot)]);
  const keys = view.keys.map((key) => keyCells(key, key.requests_per_s));
  const waits = view.contended_keys.map((key) => keyCells(key, key.waits_per_s));
  const averaging =
    view.rate_window_s === undefined
      ? `moving average, half-life ${view.half_life_s}s`
      : `average of the last ${view.rate_window_s}s`;
  const unresponsive = [...view.silent_nodes, ...view.silent_shards.map((shard) => `the leader of ${shard}`)];
  return [
    `keys read and written per second (${averaging})`,
    ...(unresponsive.length === 0 ? [] : [colors.yellow(`incomplete: no response from ${unresponsive.join(', ')}`)]),
    '',
    await renderTable(colors, SHARDS, shards),
    ...(slots.length === 0 ? [] : ['', await renderTable(colors, SLOTS, slots)]),
    ...(keys.length === 0 ? [] : ['', await renderTable(colors, KEYS, keys)]),
    ...(waits.length === 0 ? [] : ['', await renderTable(colors, WAITS, waits)]),
  ].join('\n');
}
