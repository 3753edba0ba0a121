/** Renders the cleanup that follows a plan. */
import type { PlanView } from '../../client/index.ts';
import type { Colors } from '../common/output.ts';
import { byteText, plural } from './format.ts';
import { numeric, renderTable } from './table.ts';

type Cleanup = NonNullable<PlanView['cleanup']>;

const COLUMNS = ['SHARD', 'NODE', 'PHASE', numeric('BYTES')];

/** Example: `reclaiming space on 6 replicas; n3 did not respond`. */
export function cleanupSummary({ state, replicas, unreachable }: Cleanup): string {
  const retained = replicas.filter(({ phase }) => phase === 'retained');
  const running = replicas.length - retained.length;
  return [
    ...(running > 0 ? [`reclaiming space on ${plural(running, 'replica')}`] : []),
    ...(state === 'done'
      ? [unreachable.length === 0 ? 'space reclaimed' : 'space reclaimed on the nodes that respond']
      : []),
    ...(retained.length === 0 ? [] : [retainedText(retained)]),
    ...(unreachable.length === 0 ? [] : [`${unreachable.join(', ')} did not respond`]),
  ].join('; ');
}

function retainedText(replicas: Cleanup['replicas']): string {
  const shards = [...new Set(replicas.map(({ shard }) => shard))].join(', ');
  const size = byteText(replicas.reduce((sum, { bytes }) => sum + bytes, 0));
  return `retired shards (${shards}) keep ${size} until their watch history expires (watch.retention_ms, default 10m)`;
}

export async function renderCleanup(colors: Colors, cleanup: Cleanup): Promise<string> {
  const rows = cleanup.replicas.map(({ shard, node, phase, bytes }) => [shard, node, phase, byteText(bytes)]);
  const table = rows.length === 0 ? [] : [await renderTable(colors, COLUMNS, rows)];
  return [cleanupSummary(cleanup), ...table].join('\n');
}
