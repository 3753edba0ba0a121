/** Metrics of a node's certificates. */
import type { CredentialStore } from '../../config/tls/credential-store.ts';
import { byLabel, counter, gauge, type Metric, perNode } from './metric.ts';

export const tlsMetrics = (store: CredentialStore): Metric[] => [
  perNode(
    gauge('quorate_tls_certificate_expiry_timestamp_seconds', 'Unix time at which a certificate expires', () =>
      byLabel('certificate', store.current.expiresMs).map(
        ([labels, expiresMs]) => [labels, expiresMs / 1_000] as const,
      ),
    ),
  ),
  counter('quorate_tls_reload_failures_total', 'Times that changed TLS files were rejected', () => store.failures),
];
