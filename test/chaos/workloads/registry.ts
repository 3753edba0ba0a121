/** Registry of workloads. */

import { bank } from '../../../src/kv/chaos/client-workloads/bank.js';
import { busyKey } from '../../../src/kv/chaos/client-workloads/busy-key/workload.js';
import { leases } from '../../../src/kv/chaos/client-workloads/leases.js';
import { locks } from '../../../src/kv/chaos/client-workloads/locks.js';
import { multiKey } from '../../../src/kv/chaos/client-workloads/multi-key.js';
import { watch } from '../../../src/kv/chaos/client-workloads/watch.js';
import { APPEND } from './append.js';
import { clientWorkload } from './client-workload.js';
import { COUNTER } from './counter.js';
import { LIST } from './list.js';
import { REDIS } from './redis.js';
import { REGISTER } from './register.js';
import type { Workload } from './workload.js';

export const WORKLOADS: readonly Workload[] = [
  REGISTER,
  APPEND,
  COUNTER,
  LIST,
  clientWorkload('bank', 'transfers across shards; the total must stay constant', bank),
  clientWorkload('txn', 'multi-key transactions; the history must be strictly serializable', multiKey),
  clientWorkload('busy-key', 'bursts of transactions on one counter; each applies once, in one order', busyKey),
  clientWorkload('watch', 'watched writes; the events must equal the committed writes', watch),
  clientWorkload('locks', 'contended locks; one holder at a time, in order of arrival, with rising tokens', locks),
  clientWorkload('leases', 'leases that expire or are revoked; their keys must vanish together and not early', leases),
  REDIS,
];
