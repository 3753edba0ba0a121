/** RPC methods for reading and changing the membership of any Raft group, including the controller. */

import * as z from 'zod';
import type { MemberStep, Membership } from '../../../shardctrl/index.ts';
import { defineLeaderMethod } from '../map/leader-call.ts';
import { Method } from '../rpc/typed-rpc.ts';

const count = z.number().int().nonnegative();
const member = z.object({ id: count, node: z.string().max(255) });
const members = z.array(member).max(100);
const conf = z.object({
  voters: members,
  outgoing: members,
  learners: members,
  learnersNext: members,
  autoLeave: z.boolean(),
});

const confStep = z.discriminatedUnion('op', [
  z.object({ op: z.literal('add_voter'), member }),
  z.object({ op: z.literal('add_learner'), member }),
  z.object({ op: z.literal('remove'), id: count }),
]);

const memberStep: z.ZodType<MemberStep> = z.discriminatedUnion('kind', [
  z.object({ kind: z.literal('transfer'), to: z.string().max(255) }),
  z.object({
    kind: z.literal('change'),
    change: z.object({
      steps: z.array(confStep).min(1).max(20),
      transition: z.enum(['auto', 'joint_implicit', 'joint_explicit']),
    }),
  }),
]);

const learner = z.object({ id: count, match: count, behind: count, frames: count });
const membership = z.object({
  conf,
  confIndex: count,
  settled: z.boolean(),
  leader: count,
  term: count,
  learners: z.array(learner),
  /** Voters that have not responded recently. */
  silent: z.array(count),
  behind: z.array(count).optional(),
  hasDependentFollower: z.literal(true).optional(),
});
const stepResponse = z.discriminatedUnion('kind', [
  z.object({ kind: z.literal('begun') }),
  z.object({ kind: z.literal('rejected'), detail: z.string() }),
]);

export const membersMethods = {
  // The cast adds the `Index` and `Term` brands.
  membership: defineLeaderMethod(
    Method.Members,
    z.object({ kind: z.literal('membership'), group: count }),
    membership as unknown as z.ZodType<Membership>,
  ),
  /** `seenAt` is the index of the configuration on which the step is based. */
  step: defineLeaderMethod(
    Method.Members,
    z.object({ kind: z.literal('step'), group: count, seenAt: count, step: memberStep }),
    stepResponse,
  ),
};
