/**
 * Removes a node from a shard while its controller replica receives no entries, then restarts it. Its local map still
 * lists it as a member, but it must not recreate the replica (see no-replica-resurrection.ts).
 */

import { MessageType } from '../../../../src/raft/core/index.js';
import { CONTROLLER_GROUP } from '../../../../src/shardctrl/index.js';
import { without } from '../../../support/raft-frames.js';
import { newestMap } from '../../cluster/newest-map.js';
import { dismiss } from '../../final-checks/final-admin-operation.js';
import { nameOf } from '../../invariants/invariant.js';
import { wholeShards } from '../helpers/healthy-shards.js';
import { awaitOrder } from '../helpers/membership.js';
import type { Epilogue } from '../scenario.js';

/** The node polls the map every second and then confirms the removal. */
const REMOVAL_MS = 3_000;
/** Long enough to start and create a replica. */
const START_MS = 500;

export const startWithOldMap: Epilogue = {
  name: 'start with an old map',
  likelihood: 0.05,
  async play(stage, random) {
    const { cluster, network, until } = stage;
    const { members } = newestMap(cluster.nodes)!.controller;
    const follows = (id: string): boolean => cluster.node(id).node?.host.get(CONTROLLER_GROUP)?.role === 'follower';
    const places = wholeShards(stage, 3).flatMap(({ followers }) => followers.filter(({ node }) => follows(node)));
    if (places.length === 0 || members.length < 3) return;
    const { node: id, group } = random.pick(places);
    const node = cluster.node(id);
    network.filterRaft((frame, _from, to) =>
      to === id ? without(frame, CONTROLLER_GROUP, ({ type }) => type === MessageType.Append) : frame,
    );
    await dismiss(stage, group, id);
    if (await until(() => node.node?.host.has(group) === false, REMOVAL_MS)) {
      node.crash(random.pick(['kill', 'power-cut'] as const));
      node.start();
      await until(() => false, START_MS);
    }
    network.filterRaft(null);
    await awaitOrder(stage, `${id} restarted with a map that still assigns it ${nameOf(group)}`);
  },
};
