/** The start page: health, the active plan, totals, traffic, replicas, disks and recent events. */
import type { ComponentChildren } from 'preact';
import { DiskUse, usedShare, useStats } from '../cluster/disk-use.tsx';
import { byteText, countText, plural, rateText, sum, UNKNOWN } from '../lib/format.ts';
import { href } from '../lib/route.ts';
import { useCluster } from '../lib/session.ts';
import { NodeLink, Time } from '../ui/indicators.tsx';
import { Card, Page } from '../ui/layout.tsx';
import { Loaded } from '../ui/states.tsx';
import { ActivePlan } from './active-plan.tsx';
import { EventList } from './events.tsx';
import { Health } from './health.tsx';
import { currentRates } from './rates.ts';
import { ReplicaMatrix } from './replica-matrix.tsx';
import { Traffic } from './traffic.tsx';

const MAX_DISKS = 7;

export function OverviewPage() {
  const { cluster } = useCluster();
  const stats = useStats();
  const fullest = stats.data?.nodes.toSorted((a, b) => usedShare(b.disk) - usedShare(a.disk)).slice(0, MAX_DISKS);
  const showsAll = cluster.nodes.length <= MAX_DISKS;
  return (
    <Page
      title="Overview"
      actions={
        <small>
          Cluster <code>{cluster.cluster_id}</code> · epoch {cluster.epoch}
        </small>
      }
    >
      <Health />
      <ActivePlan />
      <Totals />
      <Traffic stats={stats} />
      <ReplicaMatrix />
      <div class="columns">
        <Card title={showsAll ? 'Disk use' : 'Fullest disks'}>
          <Loaded query={stats} what="the disk use">
            {(view) => (
              <ul class="list">
                {(showsAll ? cluster.nodes : fullest)?.map(({ id }) => (
                  <li key={id}>
                    <NodeLink id={id} />
                    <DiskUse node={id} stats={view} />
                  </li>
                ))}
              </ul>
            )}
          </Loaded>
        </Card>
        <Card title="Recent events" actions={<a href={href('events')}>All events</a>}>
          <EventList limit={5} level="info" />
        </Card>
      </div>
    </Page>
  );
}

const Tile = ({ label, note, children }: { label: string; note: string; children: ComponentChildren }) => (
  <div class="card">
    <dt>{label}</dt>
    <dd>
      <strong>{children}</strong>
      <small>{note}</small>
    </dd>
  </div>
);

function LastBackup() {
  const { last_backup: backup, last_restore_point: point } = useCluster().cluster;
  const note = backup ? plural(backup.keys, 'key') : backup === null ? 'Run quorate backup create' : 'Not reported';
  return (
    <Tile
      label={point ? 'Last restore point' : 'Last backup'}
      note={point?.overdue ? 'Overdue: check the backup job' : note}
    >
      {backup ? <Time at={(point ?? backup).created} /> : backup === null ? 'Never' : UNKNOWN}
    </Tile>
  );
}

function Totals() {
  const { cluster } = useCluster();
  const { nodes, shards, controller } = cluster;
  const { reads, writes } = currentRates(cluster);
  const up = nodes.filter(({ state }) => ['healthy', 'degraded', 'draining'].includes(state));
  const owners = shards.filter(({ slot_count }) => slot_count > 0);
  const bytes = sum(owners.map((shard) => shard.bytes));
  return (
    <dl class="tiles">
      <Tile
        label="Nodes up"
        note={controller.leader ? `${controller.leader} leads the controller` : 'No controller leader'}
      >
        {up.length} <span class="muted">/ {nodes.length}</span>
      </Tile>
      <Tile label="Shards serving" note={plural(shards.flatMap(({ members }) => members).length, 'replica')}>
        {shards.filter(({ leader }) => leader !== null).length} <span class="muted">/ {shards.length}</span>
      </Tile>
      <Tile label="Keys" note={bytes === null ? 'Not all shards report' : `${byteText(bytes)} of data`}>
        {countText(sum(owners.map(({ keys }) => keys)))}
      </Tile>
      <Tile label="Operations/s" note={`Average of the last ${cluster.rate_window_s} s`}>
        {rateText(reads + writes)}
      </Tile>
      <LastBackup />
      <LastVerification />
    </dl>
  );
}

function LastVerification() {
  const { verification, upgrade } = useCluster().cluster;
  const label = 'Last verification';
  if (verification === undefined) {
    return (
      <Tile label={label} note={upgrade ? 'Starts after the upgrade' : 'Not reported'}>
        {UNKNOWN}
      </Tile>
    );
  }
  const { every, result, ended, shards } = verification;
  const some = plural(shards[result], 'shard');
  const outcome = {
    clean: 'Clean',
    differences: `Differences in ${some}`,
    incomplete: `${some} incomplete`,
    pending: `${some} pending`,
  }[result];
  return (
    <Tile label={label} note={`${outcome} · ${every === null ? 'schedule off' : `every ${every}`}`}>
      {ended === null ? 'Not yet' : <Time at={ended} />}
    </Tile>
  );
}
