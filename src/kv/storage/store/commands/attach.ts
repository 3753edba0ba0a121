/**
 * The `attach` command: adds keys and locks to the members of a lease. It runs in the transaction that writes those
 * keys, which fails as a whole if the lease has ended. A key that names a lease is therefore always among its members.
 */
import { asBuffer } from '../../../../raft/byte-reader.ts';
import { FIRST_LEVEL } from '../../../../shardctrl/index.ts';
import type { AttachCommand, LeaseMember } from '../../../api/data/keys.ts';
import { leaseIdOf, leaseNotFound } from '../../../api/data/leases.ts';
import { subjectOf } from '../../../api/data/reserved-keys.ts';
import { decodeMembers, encodeMembers } from '../../../api/format/lease-codec.ts';
import { MAX_LEASE_KEYS } from '../../../api/limits/cluster-limits.ts';
import { lockName } from '../format/txn-keys.ts';
import { defineWrite } from './write.ts';

export const attach = defineWrite<AttachCommand>({
  kind: 'attach',
  tag: 22,
  level: FIRST_LEVEL,
  results: ['touched'],
  addsData: true,
  payload: ({ members }) => encodeMembers(members),
  build: (key, condition, idempotency, payload) => ({
    kind: 'attach',
    key,
    members: decodeMembers(payload),
    condition,
    idempotency,
  }),
  apply(key, command) {
    const id = leaseIdOf(subjectOf(asBuffer(command.key)).toString());
    const old = key.read();
    if (old === null || old.expiresMs !== 0) return { kind: 'refused', error: leaseNotFound(id) };
    const members = new Map<string, LeaseMember>();
    for (const member of [...decodeMembers(old.value), ...command.members]) {
      if (!members.get(lockName(member.key))?.isLock) members.set(lockName(member.key), member);
    }
    if (members.size > MAX_LEASE_KEYS) {
      const detail = `the lease "${id}" would have ${members.size} keys and locks; the limit is ${MAX_LEASE_KEYS}`;
      return { kind: 'refused', error: { code: 'lease_full', detail } };
    }
    // Write the list even if it is unchanged. The new revision makes a concurrent pruning of the list fail, which could
    // otherwise remove a member that is in use again.
    const revision = key.put(encodeMembers(members.values()), old.contentType, 0);
    return { kind: 'touched', revision, version: key.version };
  },
});
