/** Reads the cluster status for the CLI and the console, so that both say the same. */

import type { ClusterView } from '../admin/cluster.ts';
import type { Finding } from '../admin/findings.ts';
import { listText } from '../text/list.ts';

const MAX_FINDINGS_PER_CODE = 5;

/** True if the finding keeps the cluster from being called healthy. */
export const affectsHealth = ({ severity }: Finding): boolean => severity === 'critical' || severity === 'degraded';

/** True if the summary calls the nodes healthy. A removed node or a duplicate that runs is not one of them. */
export const hasHealthyMembers = (findings: readonly Finding[]): boolean =>
  findings.filter(affectsHealth).every(({ code }) => code === 'removed_node_running' || code === 'duplicate_node');

/** Shortens the findings for display, for example when the certificates of all nodes expire together. */
export const abridged = (findings: readonly Finding[]): Finding[] =>
  findings.flatMap((finding) => {
    const alike = findings.filter(({ code }) => code === finding.code);
    const more = alike.length - MAX_FINDINGS_PER_CODE;
    if (alike.indexOf(finding) < MAX_FINDINGS_PER_CODE || more === 1) return finding;
    // These grow with the number of settings, not of nodes, and each needs a correction of its own.
    if (finding.code === 'settings_differ') return finding;
    return finding === alike.at(-1)
      ? { ...finding, message: `${more} more like this: see 'quorate status -o json'` }
      : [];
  });

/** Describes the missing replicas with a line per reason, or per state if there are many, as when a zone is rebuilt. */
export function missingReplicaLines(view: ClusterView, { withTime = false } = {}): string[] {
  const isDown = (node: string): boolean => view.nodes.find(({ id }) => id === node)?.state === 'down';
  const missing = view.missing_replicas.map((replica) => {
    const { node, worker } = replica;
    return worker === undefined || isDown(node) ? replica : { ...replica, node: `${node}@${worker}` };
  });
  const by = new Set(missing.map(({ reason }) => reason)).size > MAX_FINDINGS_PER_CODE ? 'state' : 'reason';
  return [...new Set(missing.map((replica) => replica[by]))].map((text) => {
    const alike = missing.filter((replica) => replica[by] === text);
    const all = (field: 'group' | 'node') => [...new Set(alike.map((replica) => replica[field]))];
    const since = withTime && all('node').length === 1 ? ` since ${alike[0]!.since}` : '';
    return `missing replica of ${listText(all('group'))}: ${listText(all('node'), 3)} down${since}; ${text}`;
  });
}

/** Returns text such as `tolerates the failure of 1 node, 1 host, 0 zones`. */
export function toleranceText({ nodes, hosts, zones }: ClusterView['tolerates']): string {
  const counts = Object.entries({ node: nodes, host: hosts, zone: zones }).flatMap(([unit, count]) =>
    count === null ? [] : `${count} ${unit}${count === 1 ? '' : 's'}`,
  );
  return `tolerates the failure of ${counts.join(', ')}`;
}

/** Returns `3`, or `2/3` if one of three workers does not respond. */
export function workersText(workers: readonly { readonly state: string }[]): string {
  const { length } = workers.filter(({ state }) => !['suspect', 'down', 'replacing'].includes(state));
  return length === workers.length ? String(length) : `${length}/${workers.length}`;
}

/** The ids of the shards that have a replica on a worker, and of those that it leads. */
export function shardsOfWorker({ shards }: ClusterView, node: string, worker: number) {
  const hosted = shards.filter(({ members }) =>
    members.some((each) => each.node === node && (each.worker ?? 1) === worker),
  );
  return {
    replicas: hosted.map(({ id }) => id),
    leads: hosted.flatMap(({ id, leader }) => (leader === node ? id : [])),
  };
}
