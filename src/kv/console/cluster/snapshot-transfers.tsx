/** The snapshots that leaders are sending, with their progress. */
import { byteText, durationText } from '../lib/format.ts';
import { useCluster } from '../lib/session.ts';
import { Notice } from '../ui/states.tsx';

export function SnapshotTransfers() {
  const transfers = useCluster().cluster.snapshot_transfers;
  if (transfers === undefined) return null;
  return (
    <Notice tone="info">
      {transfers.map(({ group, from, to, bytes, total_bytes, eta_ms }) => (
        <div key={`${group} ${from} ${to}`}>
          {from} is sending {group} to {to}: {byteText(bytes)} of {byteText(total_bytes)}
          {eta_ms !== null && `, ${durationText(eta_ms)} left`}
        </div>
      ))}
    </Notice>
  );
}
