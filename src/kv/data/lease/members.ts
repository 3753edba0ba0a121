/**
 * Finds the members of a lease that are still in use. A write that overwrites or deletes a leased key does not tell the
 * lease, which may be on another shard, so its members are a superset of its keys.
 */

import { decodeMembers, decodeQueue, encodeMembers, membersKey, queueKey } from '../../api/format/lease-codec.ts';
import type { LeaseMember } from '../../api/index.ts';
import { UNLIMITED, workOf } from '../../api/limits/allowance.ts';
import { MAX_LEASE_KEYS } from '../../api/limits/cluster-limits.ts';
import { type Failure, ok, type Result } from '../../api/result.ts';
import { forEachLimited, type StoreCalls, UNCONDITIONAL } from './store-calls.ts';

/** Kept low because each read returns a whole value, although only the key's lease is needed. */
const CONCURRENT_READS = 16;

export async function namesLease(calls: StoreCalls, key: Buffer, lease: string): Promise<Result<boolean>> {
  const found = await calls.get(key);
  return found.ok ? ok(found.value?.lease === lease) : found;
}

async function isInUse(calls: StoreCalls, { key, isLock }: LeaseMember, lease: string): Promise<Result<boolean>> {
  const isHolder = await namesLease(calls, key, lease);
  if (!isHolder.ok || isHolder.value || !isLock) return isHolder;
  const queue = await calls.get(queueKey(key));
  if (!queue.ok) return queue;
  // The lock may have been granted between the two reads.
  return decodeQueue(queue.value?.value).some((waiter) => waiter.lease === lease)
    ? ok(true)
    : namesLease(calls, key, lease);
}

/** Returns the members that pass `test`. Its reads are charged to the request like those of a batch. */
export async function filterMembers(
  { context, deadline }: StoreCalls,
  members: readonly LeaseMember[],
  test: (member: LeaseMember) => Promise<Result<boolean>>,
): Promise<Result<LeaseMember[]>> {
  const allowance = context.allowance ?? UNLIMITED;
  allowance.countOperations(members.length);
  const work = allowance.work('lease members');
  if (!(await work.reserve(workOf(members.length, 0), deadline.remainingMs / 2)))
    return { ok: false, error: work.rejection };
  const passed = new Set<LeaseMember>();
  let failure = null as Failure | null;
  await forEachLimited(members, CONCURRENT_READS, async (member) => {
    const result = failure ?? (await test(member));
    if (!result.ok) failure = result;
    else if (result.value) passed.add(member);
  });
  work.set(0);
  return failure ?? ok(members.filter((member) => passed.has(member)));
}

/** Removes the unused members if `added` more would not fit. Returns true if an attachment may now succeed. */
export async function prune(calls: StoreCalls, lease: string, added: number): Promise<Result<boolean>> {
  const key = membersKey(lease);
  const list = await calls.get(key);
  if (!list.ok) return list;
  if (list.value === null || list.value.expiresInMs !== null) return ok(true);
  const { value, contentType, revision } = list.value;
  const members = decodeMembers(value);
  if (members.length + added <= MAX_LEASE_KEYS) return ok(true);
  const used = await filterMembers(calls, members, (member) => isInUse(calls, member, lease));
  if (!used.ok) return used;
  if (used.value.length === members.length) return ok(false);
  // Every attachment and the end of the lease change the revision, so no member has come into use since it was read.
  const condition = { kind: 'revision', revision } as const;
  const put = { ...UNCONDITIONAL, kind: 'put', key, value: encodeMembers(used.value), contentType, ttlMs: 0 } as const;
  await calls.execute({ ...put, condition }, { isRepeatable: true });
  return ok(true);
}
