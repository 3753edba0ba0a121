/**
 * Removes a node from a shard while its controller replica receives no entries, then restarts it. Its local map still
 * lists it as a member, but it must not recreate the replica (see no-replica-resurrection.ts).
 */

import { MessageType } from '../../../../src/raft/core/index.ts';
import { CONTROLLER_GROUP } from '../../../../src/shardctrl/index.ts';
import { dropMessages } from '../../../support/transport/raft-frames.ts';
import { newestMap } from '../../cluster/newest-map.ts';
import { removeMember } from '../../final-checks/final-admin-operation.ts';
import { groupName } from '../../invariants/invariant.ts';
import { healthyShards } from '../helpers/healthy-shards.ts';
import { awaitSettled } from '../helpers/membership.ts';
import type { Scenario } from '../scenario.ts';

/** The node polls the map every second and then confirms the removal. */
const REMOVAL_MS = 3_000;
/** Long enough to start and create a replica. */
const START_MS = 500;

export const startWithOldMap: Scenario = {
  randomLabel: 'start with an old map',
  probability: 0.05,
  async play(context, random) {
    const { cluster, network, until } = context;
    const { members } = newestMap(cluster.nodes)!.controller;
    const follows = (id: string): boolean => cluster.node(id).node?.host.get(CONTROLLER_GROUP)?.role === 'follower';
    const places = healthyShards(context, 3).flatMap(({ followers }) => followers.filter(({ node }) => follows(node)));
    if (places.length === 0 || members.length < 3) return;
    const { node: id, group } = random.pick(places);
    const node = cluster.node(id);
    network.filterRaft((frame, _from, to) =>
      to === id ? dropMessages(frame, CONTROLLER_GROUP, ({ type }) => type === MessageType.Append) : frame,
    );
    await removeMember(context, group, id);
    if (await until(() => node.node?.host.has(group) === false, REMOVAL_MS)) {
      node.crash(random.pick(['kill', 'power-cut'] as const));
      node.start();
      await until(() => false, START_MS);
    }
    network.filterRaft(null);
    await awaitSettled(context, `${id} restarted with a map that still assigns it ${groupName(group)}`);
  },
};
