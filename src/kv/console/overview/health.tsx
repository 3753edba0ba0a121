/** The cluster's health in a sentence, and whatever needs an operator's attention. */
import { SnapshotTransfers } from '../cluster/snapshot-transfers.js';
import { sentence } from '../lib/format.js';
import { useCluster } from '../lib/session.js';
import { Icon } from '../ui/icon.js';
import { Time } from '../ui/indicators.js';
import { Notice } from '../ui/states.js';
import { conditionOf } from './condition.js';

/** Any other summary names a risk, which may have no field of its own: a nearly full disk, or only two replicas. */
const ALL_CLEAR = /^[^;]* healthy nodes$/;

export function Health() {
  const { cluster } = useCluster();
  const { verification } = cluster;
  const isFailing =
    conditionOf(cluster) === 'unavailable' ||
    cluster.diverged_replicas !== undefined ||
    verification?.result === 'differences';
  const tone = isFailing ? 'error' : ALL_CLEAR.test(cluster.health) ? 'good' : 'warning';
  const [headline = '', ...details] = cluster.health.split('; ');
  const missing = new Set(cluster.missing_replicas.map(({ node, reason }) => `Replicas on ${node}: ${reason}`));
  const down = cluster.nodes.filter(({ state }) => state === 'down').map(({ id }) => id);
  const quorumLost = cluster.shards.some(
    ({ leader, members }) =>
      leader === null && 2 * members.filter(({ node }) => down.includes(node)).length >= members.length,
  );
  return (
    <>
      <div class={`notice health ${tone}`} role="status" aria-label="Health">
        <Icon name={tone} />
        <div>
          <strong>{sentence(headline)}</strong>
          <p>{details.map((detail) => `${sentence(detail)}. `)}</p>
          {quorumLost ? (
            <p>
              A majority of replicas is needed. Restart {down.join(', ')}, or see <code>quorate recover</code> if the
              data is lost.
            </p>
          ) : (
            [...missing].slice(0, 3).map((line) => <p key={line}>{line}.</p>)
          )}
        </div>
      </div>
      {[
        ...(cluster.certificate_warnings ?? []),
        ...(cluster.clock_warnings ?? []),
        ...(cluster.storage_warnings ?? []),
      ].map((warning) => (
        <Notice key={warning} tone="warning">
          {sentence(warning)}
        </Notice>
      ))}
      <SnapshotTransfers />
      {verification?.overdue && (
        <Notice tone="warning">
          Verification is overdue: a shard's data was last checked <Time at={verification.oldest} />.
        </Notice>
      )}
      {cluster.upgrade && (
        <Notice tone="info">
          An upgrade is not finalized. Run <code>quorate upgrade status</code> for details.
        </Notice>
      )}
    </>
  );
}
