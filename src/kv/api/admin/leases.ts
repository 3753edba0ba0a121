/** Routes through which an operator finds and ends the leases of any token, such as one that has been revoked. */
import * as z from 'zod';
import { LEASE_ID } from '../data/leases.ts';
import type { Routes } from './route.ts';
import { component, type Infer } from './schemas.ts';

const leaseId = z.string().regex(LEASE_ID, 'must be the id of a lease');

const leaseList = component('LeaseList', {
  leases: z.array(
    component('ListedLease', {
      id: z.string(),
      ttl: z.string(),
      expires_in: z.int().describe('Milliseconds'),
      token: z.string().nullable().describe('The id of its token, or null if it was created without one'),
    }),
  ),
  next: z.string().optional().describe('The `from` of the next page; absent on the last one'),
});

export const leaseAdminRoutes = {
  leases: {
    method: 'GET',
    path: '/v1/admin/leases',
    summary: 'List the leases of all tokens',
    permission: 'admin',
    query: z.strictObject({ from: leaseId.optional().describe('The first id') }),
    response: leaseList,
  },
  endLease: {
    method: 'DELETE',
    path: '/v1/admin/leases/{id}',
    summary: 'End the lease of any token, and delete its keys',
    permission: 'admin',
    params: z.strictObject({ id: leaseId }),
    response: component('EndedLease', { id: z.string(), deleted: z.literal(true) }),
  },
} as const satisfies Routes;

export type LeaseListView = Infer<typeof leaseList>;
