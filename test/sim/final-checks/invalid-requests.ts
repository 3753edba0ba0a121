/** Checks that admin requests that are impossible, or would leave data on a single disk, are rejected. */
import type { AdminService, Result } from '../../../src/kv/node/index.ts';
import { type ShardMap, shardName } from '../../../src/shardctrl/index.ts';
import { callAdmin, TIMEOUT_MS } from '../cluster/admin-calls.ts';
import { newestMap } from '../cluster/newest-map.ts';
import type { RunContext } from '../cluster/run-context.ts';

type Requests = Readonly<Record<string, (admin: AdminService) => Promise<Result<unknown>>>>;

export async function sendInvalidRequests(run: RunContext): Promise<void> {
  const requests = Object.entries(invalidRequests(newestMap(run.cluster.nodes)!));
  const results = await callAdmin(run, (admin) => requests.map(([, request]) => request(admin)));
  for (const [i, result] of (results ?? []).entries()) {
    if (result.ok || result.error.code === 'internal')
      run.fail(`request for ${requests[i]![0]} ${result.ok ? 'was accepted' : `failed: ${result.error.detail}`}`);
  }
}

/** Keyed by description. */
function invalidRequests({ nodes, shards }: ShardMap): Requests {
  const shard = shardName(shards[0]!.id);
  const [first, ...others] = shards[0]!.members.map(({ node }) => node);
  const grow = { shards: shards.length + 1, dry_run: false };
  const allButOne = nodes.slice(1).map(({ id }) => id);
  return {
    'a shard of one replica': (admin) => admin.changeMembers({ id: shard, add: [], remove: others }, TIMEOUT_MS),
    'a second replica on a node': (admin) => admin.changeMembers({ id: shard, add: [first!], remove: [] }, TIMEOUT_MS),
    'a replica on an unknown node': (admin) =>
      admin.changeMembers({ id: shard, add: ['stranger'], remove: [] }, TIMEOUT_MS),
    'an unknown node as leader': (admin) => admin.transferLeader({ id: shard, to: 'stranger' }, TIMEOUT_MS),
    'no shards': (admin) => admin.reshard({ shards: 0, dry_run: false }, TIMEOUT_MS),
    'a new shard of one replica': (admin) => admin.reshard({ ...grow, replicas: 1 }, TIMEOUT_MS),
    'more replicas than nodes': (admin) => admin.reshard({ ...grow, replicas: nodes.length + 1 }, TIMEOUT_MS),
    'a new shard on one node': (admin) => admin.reshard({ ...grow, exclude_nodes: allButOne }, TIMEOUT_MS),
    'a move to an unknown shard': (admin) => admin.move({ slots: '0', to: 's9999', dry_run: false }, TIMEOUT_MS),
  };
}
