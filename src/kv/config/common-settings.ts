/** Lists the settings that should be equal on all nodes, because the result of a request would depend on its node. */
import type { NodeConfig } from './config.ts';

/** Returns the values as text for `quorate status`, by their names in the configuration file. */
export function commonSettingsOf({ limits, raft, watch, defaults, auth, cors }: NodeConfig): Record<string, string> {
  const values = {
    'limits.value_bytes': limits.valueBytes,
    'limits.read_bytes': limits.readBytes,
    'raft.heartbeat_ms': raft.heartbeatMs,
    'raft.election_timeout_ms': raft.electionTimeoutMs,
    'watch.retention_ms': watch.retentionMs,
    'watch.history_bytes': watch.historyBytes,
    'defaults.rebuild_after_ms': defaults.rebuildAfterMs === undefined ? 'none' : (defaults.rebuildAfterMs ?? 0),
    'cors.origins': [...new Set(cors.origins)].sort().join() || 'none',
    // A node without `auth` has a finding of its own.
    ...(auth && { 'auth.cache_ms': auth.cacheMs }),
  };
  return Object.fromEntries(Object.entries(values).map(([name, value]) => [name, String(value)]));
}
