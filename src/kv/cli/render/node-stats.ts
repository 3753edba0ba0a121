/** Renders the version, CPU, memory, disk latency and clock offset of each node. */
import { type Concern, concernsOf, mixedVersions } from '../../api/telemetry/node-concerns.ts';
import type { NodeView, StatsView } from '../../client/index.ts';
import type { Colors } from '../common/output.ts';
import { byteText, durationText, percentText } from './format.ts';
import { numeric, renderTable } from './table.ts';

const COLUMNS = [
  'NODE',
  'VERSION',
  ...['CPU', 'EVENT LOOP', 'MEMORY', 'DISK SYNC', 'SYNC P99', 'CLOCK OFFSET'].map(numeric),
];

const latencyText = (ms: number): string => (ms < 10 ? `${ms.toFixed(2)}ms` : durationText(ms));
const offsetText = (ms: number): string => `${ms < 0 ? '-' : ms > 0 ? '+' : ''}${durationText(Math.abs(ms))}`;

export async function renderNodeStats(
  colors: Colors,
  nodes: readonly NodeView[],
  stats: StatsView,
  showsWorkers = false,
): Promise<string> {
  // The mark also shows without colors.
  const cell = (text: string | undefined, concern?: Concern): string =>
    concern === undefined ? (text ?? '-') : (concern === 'error' ? colors.red : colors.yellow)(`${text} !`);
  const all = stats.nodes.flatMap((node) => [node, ...(node.workers ?? [])]);
  const shown = nodes.flatMap(({ id, workers = [] }) => [
    { id },
    ...(showsWorkers && workers.length > 1 ? workers : []),
  ]);
  const rows = shown.map(({ id }) => {
    const node = all.find((candidate) => candidate.id === id);
    if (node === undefined) return [id, colors.red('no response'), ...COLUMNS.slice(2).map(() => '-')];
    const { version, cpu, memory, disk_sync: sync } = node;
    const concerns = concernsOf(node, stats.nodes);
    return [
      id,
      cell(version, concerns.version),
      cell(cpu && percentText(cpu.cores)),
      cell(cpu && percentText(cpu.event_loop), concerns.cpu),
      cell(memory && `${byteText(memory.used_bytes)} of ${byteText(memory.limit_bytes)}`, concerns.memory),
      cell(sync && latencyText(sync.mean_ms)),
      cell(sync && latencyText(sync.p99_ms), concerns.disk),
      cell(offsetText(node.clock_offset_ms), concerns.clock),
    ];
  });
  const mixed = mixedVersions(stats.nodes);
  return [
    await renderTable(colors, COLUMNS, rows),
    `CPU (100 % is one core), event loop and disk sync cover the last ${stats.rate_window_s}s`,
    ...(mixed === null ? [] : [colors.yellow(`warning: ${mixed}`)]),
  ].join('\n');
}
