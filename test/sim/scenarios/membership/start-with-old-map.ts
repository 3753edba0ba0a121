/**
 * A node is dismissed from a shard while its replica of the controller gets no entries: it hears of it from others, and removes its replica.
 * Then it starts again, with the map of its own log, in which it is still a member. It must not make anything of that (F59;
 * `invariants/no-second-beginning.ts`).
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

/** It asks for the map every second, and then has it confirmed. */
const REMOVAL_MS = 3_000;
/** Enough to start, and to make a replica. */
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
    await awaitOrder(stage, `${id} has started with a map that gives it ${nameOf(group)}`);
  },
};
