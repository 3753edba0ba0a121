/** Commands that rebuild a replica on its own node and replace a node that has lost its disk. */

import * as z from 'zod';
import { MAX_REPLICAS } from '../../model/limits.ts';
import {
  groupName,
  groupOf,
  hasAnyReplica,
  type InPlaceRebuild,
  incarnationOf,
  isNewIncarnation,
  isReplacing,
} from '../../model/shard-map.ts';
import { defineCommand, field } from './define.ts';
import { changeMembers } from './members.ts';
import type { ControllerResult } from './result.ts';

const nothing = (detail: string): ControllerResult => ({ kind: 'nothing', detail });

/**
 * Starts removing a member and records that its node is to get a new replica. The proposer must have checked that the
 * other members in `seen` form a healthy majority.
 */
export const rebuildReplica = defineCommand(
  'rebuild_replica',
  {
    group: field.count,
    node: field.name,
    seen: z.array(field.count).max(MAX_REPLICAS).readonly(),
    cause: field.text,
    outOfSpace: z.boolean().default(false),
  },
  (state, { group, node, seen, cause, outOfSpace }, entry) => {
    const map = state.requireMap();
    const current = groupOf(map, group);
    if (current === undefined) return { kind: 'unknown_group', group };
    const others = (current.rebuilds ?? []).filter((rebuild) => rebuild.node !== node);
    // Replacements are exempt: their data is already lost, and the new node may never arrive. Nor may disk space.
    const isRunning = (rebuild: InPlaceRebuild): boolean => !isReplacing(map, rebuild.node) && !rebuild.outOfSpace;
    const running = isReplacing(map, node) ? undefined : others.find(isRunning);
    if (running !== undefined)
      return nothing(`${groupName(group)} is already rebuilding its replica on ${running.node}`);
    const removal = { group, add: [], remove: [node], replicas: null, rebuild: false, seen, cause };
    const result = changeMembers.apply(state, removal, entry);
    if (result.kind !== 'change_started') return result;
    const { replica } = current.members.find((member) => member.node === node)!;
    const rebuilds = [...others, { node, replica, cause, ...(outOfSpace && { outOfSpace }) }];
    return { ...result, epoch: state.changeMap({ kind: 'rebuilds', group, rebuilds }) };
  },
);

/** Deletes the record of a rebuild that has completed or is no longer needed. */
export const endRebuild = defineCommand(
  'end_rebuild',
  { group: field.count, replica: field.count },
  (state, { group, replica }) => {
    const before = groupOf(state.requireMap(), group)?.rebuilds ?? [];
    const rebuilds = before.filter((rebuild) => rebuild.replica !== replica);
    if (rebuilds.length === before.length) return nothing('that rebuild has ended');
    state.changeMap({ kind: 'rebuilds', group, rebuilds });
    return { kind: 'ok' };
  },
);

/** Starts replacing the given incarnation of a node. The member driver then removes its replicas. */
export const replaceNode = defineCommand(
  'replace_node',
  { node: field.name, incarnation: field.name, automatic: z.boolean() },
  (state, { node, incarnation, automatic }) => {
    const map = state.requireMap();
    const current = incarnationOf(map, node);
    if (current === undefined) return { kind: 'unknown_node', node };
    if (automatic && state.settings.autoReplace !== true) return nothing('automatic replacement is disabled');
    if (map.draining.includes(node)) return nothing(`${node} is being drained and will leave the cluster`);
    const changed = current === incarnation && !isReplacing(map, node);
    return { kind: 'registered', epoch: changed ? state.changeMap({ kind: 'replacing', node }) : map.epoch, changed };
  },
);

/**
 * Ends the replacement of incarnation `from` by admitting `to`, or cancels it if the two are equal. A new incarnation
 * is admitted only once no group lists the node, so it can never act under a replica id of its predecessor.
 */
export const readmitNode = defineCommand(
  'readmit_node',
  { node: field.name, from: field.name, to: field.name },
  (state, { node, from, to }) => {
    const map = state.requireMap();
    if (!isReplacing(map, node) || incarnationOf(map, node) !== from) return nothing('that replacement has ended');
    if (to !== from) {
      if (!isNewIncarnation(map, to)) return nothing(`incarnation ${to} has been used before`);
      if (hasAnyReplica(map, node)) return nothing(`${node} still has replicas`);
    }
    state.changeMap({ kind: 'readmitted', node, incarnation: to });
    return { kind: 'ok' };
  },
);
