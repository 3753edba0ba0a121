/** Routes that add and remove nodes, change a shard's members and transfer its leadership. */
import * as z from 'zod';
import { parseAddress } from '../../../raft/transport/address.ts';
import { node } from './cluster.ts';
import type { Routes } from './route.ts';
import { component, type Infer, nodeId, nodeIds, shardId, strings } from './schemas.ts';

const members = component('Members', {
  id: z.string(),
  members: strings,
  joining: strings.describe('Learners, which become members once they have caught up'),
  leaving: strings.describe('Members that are removed when the change completes'),
  waits_for: z.string().nullable().describe('What the change is waiting for; null if none is in progress'),
});

const leader = component('Leader', { id: z.string(), leader: z.string(), term: z.int() });

const replacement = component('Replacement', {
  ...node.shape,
  epoch: z.int().describe('Cluster status from this epoch on reflects the replacement'),
});

const okToStop = component('OkToStop', {
  id: z.string(),
  ok: z.boolean().describe('True if every group of the node has a working majority without it'),
  reasons: z.array(z.object({ group: z.string(), detail: z.string() })).describe('One per group at risk'),
});

const membersRequest = z
  .strictObject({ add: nodeIds.default([]), remove: nodeIds.default([]) })
  .superRefine((request, context) => {
    const seen = new Set<string>();
    for (const field of ['add', 'remove'] as const) {
      for (const [index, id] of request[field].entries()) {
        if (seen.has(id)) context.addIssue({ code: 'custom', path: [field, index], message: `${id} is named twice` });
        seen.add(id);
      }
    }
    if (seen.size === 0) context.addIssue({ code: 'custom', message: 'add, remove: name at least one node' });
  });

const peerAddress = z
  .string()
  .max(300)
  .refine((text) => parseAddress(text) !== null, "must be host:port, the node's peer address")
  .meta({ pattern: '^.+:[0-9]{1,5}$' });

export const memberRoutes = {
  addNode: {
    method: 'POST',
    path: '/v1/admin/nodes',
    summary: 'Add a running node to the cluster (idempotent)',
    permission: 'admin',
    audit: 'body',
    body: z.strictObject({ peer: peerAddress }),
    response: node,
  },
  removeNode: {
    method: 'DELETE',
    path: '/v1/admin/nodes/{id}',
    summary: 'Drain a node, then remove it (idempotent)',
    permission: 'admin',
    params: z.object({ id: nodeId }),
    query: z.object({
      permanent: z.boolean().optional().describe('Never let this id join again. Also applies to a node that has left.'),
    }),
    response: node,
    status: 202,
    errors: { 404: 'The node does not exist or has already been removed', 422: 'Too few running nodes would remain' },
  },
  cancelDrain: {
    method: 'POST',
    path: '/v1/admin/nodes/{id}/drain/cancel',
    summary: 'Stop draining a node, which then takes replicas again (idempotent)',
    permission: 'admin',
    params: z.object({ id: nodeId }),
    response: node,
    errors: {
      404: 'The node does not exist',
      409: 'The node has already been removed',
    },
  },
  okToStop: {
    method: 'GET',
    path: '/v1/admin/nodes/{id}/ok-to-stop',
    summary: 'Check whether every group keeps its majority if a node stops now',
    permission: 'monitor',
    params: z.object({ id: nodeId }),
    response: okToStop,
    errors: { 404: 'The node does not exist' },
  },
  replaceNode: {
    method: 'POST',
    path: '/v1/admin/nodes/{id}/replace',
    summary: 'Let a node that has lost its data return under its id (idempotent while in progress)',
    permission: 'admin',
    params: z.object({ id: nodeId }),
    response: replacement,
    status: 202,
    errors: {
      404: 'The node does not exist',
      409: 'The node is running with its data or is being drained',
      422: 'One of its groups has no majority without it',
    },
  },
  members: {
    method: 'GET',
    path: '/v1/admin/shards/{id}/members',
    summary: "Get a shard's members and the progress of a membership change",
    permission: 'monitor',
    params: z.object({ id: shardId }),
    response: members,
  },
  changeMembers: {
    method: 'POST',
    path: '/v1/admin/shards/{id}/members',
    summary: "Start changing a shard's members",
    permission: 'admin',
    audit: 'body',
    params: z.object({ id: shardId }),
    body: membersRequest,
    response: members,
    status: 202,
    location: ({ id }: MembersView) => `/v1/admin/shards/${id}/members`,
  },
  cancelMemberChange: {
    method: 'POST',
    path: '/v1/admin/shards/{id}/members/cancel',
    summary: "Abort a shard's membership change, if there is one, and restore its previous members",
    permission: 'admin',
    params: z.object({ id: shardId }),
    response: members,
  },
  transferLeader: {
    method: 'POST',
    path: '/v1/admin/shards/{id}/transfer-leader',
    summary: "Transfer a shard's leadership to another member (idempotent)",
    permission: 'admin',
    audit: 'body',
    params: z.object({ id: shardId }),
    body: z.strictObject({ to: nodeId }),
    response: leader,
  },
} as const satisfies Routes;

export type MembersRequest = Infer<typeof membersRequest>;
export type MembersView = Infer<typeof members>;
export type LeaderView = Infer<typeof leader>;
export type ReplacementView = Infer<typeof replacement>;
export type OkToStopView = Infer<typeof okToStop>;
