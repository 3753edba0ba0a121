/** How full a node's disk is. */
import type { StatsView } from '../../client/index.ts';
import { byteText } from '../lib/format.ts';
import { type Query, useQuery } from '../lib/query.ts';
import { useSession } from '../lib/session.ts';
import { Bar } from '../ui/indicators.tsx';

const WARNING_SHARE = 0.85;

export function useStats(): Query<StatsView> {
  const { client } = useSession();
  return useQuery((options) => client.admin.stats(options));
}

export const usedShare = (disk: StatsView['nodes'][number]['disk']): number => 1 - disk.free_bytes / disk.total_bytes;

export function DiskUse({ node, stats }: { node: string; stats: StatsView | undefined }) {
  const disk = stats?.nodes.find(({ id }) => id === node)?.disk;
  if (disk === undefined) return <small>{stats && 'No response'}</small>;
  const share = usedShare(disk);
  return (
    <div class="field">
      <Bar
        label={`Disk of ${node}`}
        share={share}
        tone={disk.low ? 'error' : share > WARNING_SHARE ? 'warning' : 'info'}
      />
      <small>
        {byteText(disk.data_bytes)} of data · {byteText(disk.free_bytes)} of {byteText(disk.total_bytes)} free
      </small>
    </div>
  );
}
