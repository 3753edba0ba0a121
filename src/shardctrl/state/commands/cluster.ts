/** Commands that create the cluster, register nodes and change cluster-wide settings. */

import * as z from 'zod';
import { isFirstWorker, nodeOfWorker } from '../../../raft/transport/worker-id.ts';
import { FIRST_LEVEL, LEVEL_2, LEVEL_5, LEVEL_6, targetLevel } from '../../model/feature-level.ts';
import { MAX_SHARDS } from '../../model/limits.ts';
import {
  followsDefaultRebuild,
  MAX_HOLD_S,
  MAX_LIMIT_PERCENT,
  MIN_LIMIT_PERCENT,
  MIN_REBUILD_AFTER_MS,
  MIN_VERIFY_EVERY_MS,
} from '../../model/settings.ts';
import {
  activeNodes,
  compareNodeIds,
  controllerMembers,
  type GroupMembers,
  isKeptOut,
  type NodeEntry,
  newShardEntry,
  nodeIdsOf,
  reusableId,
  type ShardMap,
  sameNode,
} from '../../model/shard-map.ts';
import { SLOT_COUNT, type SlotRanges } from '../../model/slot-ranges.ts';
import { placeShards } from '../../planner/placement.ts';
import { defineCommand, field } from './define.ts';

const nodeSchema = z.object({
  id: field.name,
  http: field.name,
  peer: field.name,
  labels: z.record(z.string().max(255), z.string().max(255)),
  incarnation: field.name,
});

/** Creates epoch 1, with the slots divided evenly among the shards. */
export const init = defineCommand(
  'init',
  {
    clusterId: field.name,
    nodes: z.array(nodeSchema).min(1).readonly(),
    shards: z.int(),
    /** Null means three, or the number of nodes if that is lower. */
    replicas: z.int().nullable(),
    /** The highest feature level that all of the nodes support. */
    level: field.level.default(FIRST_LEVEL),
    autoReplace: z.boolean().default(false),
    /** Ignored at level 1, where some replicas may run a build that does not know this field. */
    autoSplitBytes: z.int().min(1).optional(),
  },
  (state, command, { timestampMs }) => {
    if (state.map !== null) return { kind: 'already_initialised', clusterId: state.map.clusterId };
    const { clusterId, nodes, shards, replicas, level, autoSplitBytes } = command;
    const duplicate = checkDuplicates(nodes);
    if (duplicate !== null) return { kind: 'rejected', reason: duplicate };
    if (shards < 1 || shards > MAX_SHARDS) {
      return { kind: 'plan_impossible', missing: `a cluster has 1 to ${MAX_SHARDS} shards, requested ${shards}` };
    }
    const ids = Array.from({ length: shards }, (_, i) => i + 1);
    const placed = placeShards({ level, nodes, existing: [], newShards: ids, replicas });
    if (!placed.ok) return { kind: 'plan_impossible', missing: placed.missing };
    const slots = evenSlots(ids);
    const map: ShardMap = {
      clusterId,
      epoch: 1,
      shards: placed.shards.map((shard) => newShardEntry(shard, slots.get(shard.id)!)),
      nodes: [...nodes].sort((a, b) => compareNodeIds(a.id, b.id)),
      controller: controllerOf(nodes),
      draining: [],
      gone: [],
      level,
      targetLevel: level,
    };
    state.initialise(map, timestampMs);
    if (command.autoReplace) state.putSettings({ ...state.settings, autoReplace: true });
    if (autoSplitBytes !== undefined && level >= LEVEL_2) state.putSettings({ ...state.settings, autoSplitBytes });
    return { kind: 'initialised', epoch: 1 };
  },
);

function checkDuplicates(nodes: readonly NodeEntry[]): string | null {
  for (let i = 0; i < nodes.length; i++) {
    const node = nodes[i]!;
    const earlier = nodes.slice(0, i);
    if (earlier.some((other) => other.id === node.id)) return `duplicate node id ${node.id}`;
    const clone = earlier.find((other) => other.incarnation === node.incarnation);
    if (clone !== undefined) return `${clone.id} and ${node.id} have the same incarnation: one is a copy of the other`;
  }
  return null;
}

function controllerOf(nodes: readonly NodeEntry[]): GroupMembers {
  const members = controllerMembers(nodeIdsOf(nodes));
  return { members, joining: [], replicas: members.length, hasInitialMembers: true, pinned: false, avoids: [] };
}

/** Gives each shard one contiguous range. */
function evenSlots(ids: readonly number[]): Map<number, SlotRanges> {
  const bound = (i: number): number => Math.floor((i * SLOT_COUNT) / ids.length);
  return new Map(ids.map((id, i): [number, SlotRanges] => [id, [[bound(i), bound(i + 1) - 1]]]));
}

/**
 * Adds a node or updates its addresses and labels. A known id with a different incarnation is rejected: it means a
 * wiped disk or an id used twice, and such a node must not vote. The id of a drained node can be reused, because no
 * group lists it any more.
 */
export const registerNode = defineCommand(
  'register_node',
  { node: nodeSchema, supportedLevel: field.level.default(FIRST_LEVEL) },
  (state, command) => {
    const map = state.requireMap();
    const { node } = command;
    if (isKeptOut(map, node.id, node.incarnation)) {
      const reason = reusableId(map, node.id)
        ? `incarnation ${node.incarnation} of ${node.id} was removed from this cluster`
        : `${node.id} was permanently removed from this cluster; join under a new name`;
      return { kind: 'rejected', reason };
    }
    const known = map.nodes.find((other) => other.id === node.id);
    if (known !== undefined && known.incarnation !== node.incarnation) {
      const reason =
        `${node.id} is registered with incarnation ${known.incarnation}, not ${node.incarnation}: its disk ` +
        'was lost or its name is used twice; join under a new name';
      return { kind: 'rejected', reason };
    }
    const first = nodeOfWorker(node.id);
    if (known === undefined && first !== node.id && !activeNodes(map).some(({ id }) => id === first))
      return { kind: 'nothing', detail: `${first} is not in the cluster, or is being drained` };
    if (known === undefined && command.supportedLevel < targetLevel(map)) {
      return { kind: 'rejected', reason: `${node.id} does not support feature level ${targetLevel(map)}; upgrade it` };
    }
    const clone = map.nodes.find((other) => other.incarnation === node.incarnation && other.id !== node.id);
    if (clone !== undefined) {
      return {
        kind: 'rejected',
        reason: `${node.id} has the incarnation of ${clone.id}: its data directory is a copy of that node's`,
      };
    }
    if (known !== undefined && sameNode(known, node)) return { kind: 'registered', epoch: map.epoch, changed: false };
    return { kind: 'registered', epoch: state.changeMap({ kind: 'node', node }), changed: true };
  },
  { level: ({ node }) => (isFirstWorker(node.id) ? FIRST_LEVEL : LEVEL_6) },
);

/** Omitted fields keep their value. Rebuilds and replacements already in flight continue. */
export const changeSettings = defineCommand(
  'change_settings',
  {
    rebuildAfterMs: z.int().min(MIN_REBUILD_AFTER_MS).nullable().optional(),
    autoReplace: z.boolean().optional(),
    autoSplitBytes: z.int().min(1).nullable().optional(),
    verifyEveryMs: z.int().min(MIN_VERIFY_EVERY_MS).nullable().optional(),
    auditedPrefixes: z.array(z.string()).readonly().optional(),
  },
  (state, { rebuildAfterMs, autoReplace, autoSplitBytes, verifyEveryMs, auditedPrefixes }) => {
    if (rebuildAfterMs !== undefined && state.settings.rebuildAfterMs !== rebuildAfterMs)
      state.putSettings({ ...state.settings, rebuildAfterMs });
    if (rebuildAfterMs !== undefined && state.level >= LEVEL_2)
      state.putSettings({ ...state.settings, rebuildAfterSource: 'operator' });
    if (autoReplace !== undefined) state.putSettings({ ...state.settings, autoReplace });
    if (autoSplitBytes !== undefined) state.putSettings({ ...state.settings, autoSplitBytes });
    if (verifyEveryMs !== undefined) state.putSettings({ ...state.settings, verifyEveryMs });
    if (auditedPrefixes !== undefined) state.changeMap({ kind: 'audit', prefixes: auditedPrefixes });
    return { kind: 'ok' };
  },
  {
    level({ verifyEveryMs, auditedPrefixes }) {
      if (auditedPrefixes !== undefined) return LEVEL_5;
      return verifyEveryMs === undefined ? FIRST_LEVEL : LEVEL_2;
    },
  },
);

/** Applies the `defaults` of the controller leader's configuration, except where an operator has set a value. */
export const defaultSettings = defineCommand(
  'default_settings',
  { rebuildAfterMs: z.int().min(MIN_REBUILD_AFTER_MS).nullable() },
  (state, { rebuildAfterMs }) => {
    if (followsDefaultRebuild(state.settings))
      state.putSettings({ ...state.settings, rebuildAfterMs, rebuildAfterSource: 'configuration' });
    return { kind: 'ok' };
  },
  { level: LEVEL_2 },
);

/** Updates the balance settings. Null fields keep their value. */
export const balanceSettings = defineCommand(
  'balance_settings',
  {
    auto: z.boolean().nullable().default(null),
    limit_percent: z.int().min(MIN_LIMIT_PERCENT).max(MAX_LIMIT_PERCENT).nullable().default(null),
    hold_s: z.int().min(1).max(MAX_HOLD_S).nullable().default(null),
  },
  (state, command) => {
    const before = state.settings.balance;
    const balance = {
      auto: command.auto ?? before.auto,
      limit_percent: command.limit_percent ?? before.limit_percent,
      hold_s: command.hold_s ?? before.hold_s,
    };
    state.putSettings({ ...state.settings, balance });
    return { kind: 'balance_settings', settings: balance };
  },
);
