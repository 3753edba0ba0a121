/** The table of each node's version, CPU, memory, disk latency and clock offset. */
import type { ComponentChildren } from 'preact';
import type { NodeStats } from '../../api/admin/monitoring.ts';
import { type Concern, concernsOf, mixedVersions } from '../../api/telemetry/node-concerns.ts';
import type { NodeView, StatsView } from '../../client/index.ts';
import { byteText, durationText, percentText, sentence, UNKNOWN } from '../lib/format.ts';
import { useCluster } from '../lib/session.ts';
import { Icon } from '../ui/icon.tsx';
import { NodeLink } from '../ui/indicators.tsx';
import { Notice } from '../ui/states.tsx';
import { type Column, Table } from '../ui/table.tsx';

const LIMITS = { setting: 'memory setting', container: 'container limit', host: 'on the host' };

function Figure({ concern, note, children }: { concern: Concern; note?: string; children: ComponentChildren }) {
  return (
    <div class={`figure ${concern ?? ''}`}>
      <span>
        {concern && (
          <span role="img" aria-label={concern === 'error' ? 'Critical:' : 'Warning:'}>
            <Icon name={concern} />
          </span>
        )}
        {children}
      </span>
      {note && <small>{note}</small>}
    </div>
  );
}

const latencyText = (ms: number): string => (ms < 1 ? `${ms.toFixed(2)} ms` : durationText(ms));

type Render = (node: NodeStats, concerns: ReturnType<typeof concernsOf>) => ComponentChildren;

const FIGURES: Readonly<Record<string, Render>> = {
  Version: ({ version, uptime_s }, concerns) => (
    <Figure concern={concerns.version} note={`up ${durationText(uptime_s * 1_000)}`}>
      {version ?? UNKNOWN}
    </Figure>
  ),
  CPU: ({ cpu }, concerns) =>
    cpu && (
      <Figure concern={concerns.cpu} note={`event loop ${percentText(cpu.event_loop)} busy`}>
        {percentText(cpu.cores)}
      </Figure>
    ),
  Memory: ({ memory }, concerns) =>
    memory && (
      <Figure concern={concerns.memory} note={`of ${byteText(memory.limit_bytes)} ${LIMITS[memory.limit_source]}`}>
        {byteText(memory.used_bytes)}
      </Figure>
    ),
  'Disk latency': ({ disk_sync: sync }, concerns) =>
    sync && (
      <Figure concern={concerns.disk} note={`p99 ${latencyText(sync.p99_ms)}`}>
        {latencyText(sync.mean_ms)}
      </Figure>
    ),
  'Clock offset': ({ clock_offset_ms: offsetMs }, concerns) => (
    <Figure concern={concerns.clock} note={offsetMs === 0 ? 'in sync' : offsetMs > 0 ? 'ahead' : 'behind'}>
      {durationText(Math.abs(offsetMs))}
    </Figure>
  ),
};

export function NodeResources({ stats }: { stats: StatsView }) {
  const { nodes } = useCluster().cluster;
  const mixed = mixedVersions(stats.nodes);
  const figures = Object.entries(FIGURES).map(
    ([title, render], i): Column<NodeView> => ({
      title,
      cell: ({ id, state }) => {
        const node = stats.nodes.find((candidate) => candidate.id === id);
        if (node !== undefined) return render(node, concernsOf(node, stats.nodes)) ?? UNKNOWN;
        return i === 0 ? <Figure concern="error">{state === 'down' ? 'Down' : 'No response'}</Figure> : UNKNOWN;
      },
    }),
  );
  return (
    <>
      {mixed && <Notice tone="warning">{sentence(mixed)}.</Notice>}
      <Table<NodeView>
        rows={nodes}
        rowKey={({ id }) => id}
        columns={[{ title: 'Node', cell: ({ id }) => <NodeLink id={id} /> }, ...figures]}
      />
    </>
  );
}
