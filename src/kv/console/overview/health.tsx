/** The cluster's health in a sentence, and whatever needs an operator's attention. */
import {
  abridged,
  affectsHealth,
  hasHealthyMembers,
  missingReplicaLines,
  toleranceText,
} from '../../api/telemetry/cluster-status.ts';
import { SnapshotTransfers } from '../cluster/snapshot-transfers.tsx';
import { sentence } from '../lib/format.ts';
import { useCluster } from '../lib/session.ts';
import { Icon } from '../ui/icon.tsx';
import { Notice } from '../ui/states.tsx';

export function Health() {
  const { cluster } = useCluster();
  const findings = abridged(cluster.findings);
  const faults = findings.filter(affectsHealth);
  const isFailing = faults.some(({ severity, code }) => severity === 'critical' || code === 'verification_differences');
  const tone = isFailing ? 'error' : faults.length > 0 ? 'warning' : 'good';
  const [headline = '', ...details] = hasHealthyMembers(findings)
    ? cluster.health.split('; ')
    : faults.map(({ message }) => message);
  return (
    <>
      <div class={`notice health ${tone}`} role="status" aria-label="Health">
        <Icon name={tone} />
        <div>
          <strong>{sentence(headline)}</strong>
          {[...details, ...missingReplicaLines(cluster)].map((detail) => (
            <p key={detail}>{sentence(detail)}.</p>
          ))}
          <p>The cluster {toleranceText(cluster.tolerates)}.</p>
        </div>
      </div>
      {findings
        .filter(({ severity }) => severity === 'warning')
        .map(({ message }) => (
          <Notice key={message} tone="warning">
            {sentence(message)}
          </Notice>
        ))}
      {findings
        .filter(({ code }) => code === 'idle_workers')
        .map(({ message }) => (
          <Notice key={message} tone="info">
            {sentence(message)}
          </Notice>
        ))}
      <SnapshotTransfers />
      {cluster.upgrade && (
        <Notice tone="info">
          An upgrade is not finalized. Run <code>quorate upgrade status</code> for details.
        </Notice>
      )}
    </>
  );
}
