/** Renders the cleanup that follows a plan. */
import type { PlanView } from '../../client/index.js';
import type { Colors } from '../common/output.js';
import { byteText, plural } from './format.js';
import { type Column, renderTable } from './table.js';

type Cleanup = NonNullable<PlanView['cleanup']>;

const COLUMNS: readonly Column[] = [
  { title: 'SHARD' },
  { title: 'NODE' },
  { title: 'PHASE' },
  { title: 'BYTES', right: true },
];

/** Example: `reclaiming space on 6 replicas; n3 did not respond`. */
export function cleanupSummary({ state, replicas, unreachable }: Cleanup): string {
  const active = replicas.filter(({ phase }) => phase !== 'retained');
  const retained = new Set(replicas.filter(({ phase }) => phase === 'retained').map(({ shard }) => shard));
  return [
    state === 'running' ? `reclaiming space on ${plural(active.length, 'replica')}` : 'space reclaimed',
    ...(retained.size === 0 ? [] : [`${[...retained].join(', ')} kept until the watch history expires`]),
    ...(unreachable.length === 0 ? [] : [`${unreachable.join(', ')} did not respond`]),
  ].join('; ');
}

export async function renderCleanup(colors: Colors, cleanup: Cleanup): Promise<string> {
  const rows = cleanup.replicas.map(({ shard, node, phase, bytes }) => [shard, node, phase, byteText(bytes)]);
  const table = rows.length === 0 ? [] : [await renderTable(colors, COLUMNS, rows)];
  return [cleanupSummary(cleanup), ...table].join('\n');
}
