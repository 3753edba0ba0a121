/** Registry of workloads. */
import { LEVEL_5 } from '../../../shardctrl/index.js';
import { bank, bankChecker } from '../client-workloads/bank.js';
import { busyKey, busyKeyChecker } from '../client-workloads/busy-key/workload.js';
import { leases, leasesChecker } from '../client-workloads/leases.js';
import { locks, locksChecker } from '../client-workloads/locks.js';
import { logs, logsChecker } from '../client-workloads/logs/workload.js';
import { multiKey, multiKeyChecker } from '../client-workloads/multi-key.js';
import { watch, watchChecker } from '../client-workloads/watch.js';
import { APPEND } from './append.js';
import { startWith } from './client-workload.js';
import { COUNTER } from './counter.js';
import { DATASET } from './dataset.js';
import { LIST } from './list.js';
import { MUTEX } from './mutex.js';
import { PHANTOMS } from './phantoms.js';
import { PLAIN } from './plain.js';
import { REDIS } from './redis.js';
import { REGISTER } from './register.js';
import { RETRIES } from './retries.js';
import type { Workload } from './workload.js';

export const WORKLOADS: readonly Workload[] = [
  REGISTER,
  PLAIN,
  APPEND,
  COUNTER,
  RETRIES,
  LIST,
  DATASET,
  {
    name: 'bank',
    description: 'transfers across shards; the total must stay constant',
    start: startWith(bank),
    checker: bankChecker,
  },
  {
    name: 'txn',
    description: 'multi-key transactions; the history must be strictly serializable',
    needsFinish: true,
    start: startWith(multiKey),
    checker: multiKeyChecker,
  },
  {
    name: 'busy-key',
    description: 'bursts of transactions on one counter; each applies once, in one order',
    needsFinish: true,
    isUnmeasured: true,
    start: startWith(busyKey),
    checker: busyKeyChecker,
  },
  PHANTOMS,
  {
    name: 'logs',
    description:
      'appends to logs, of which many abort; positions follow the order of commits, with no gap or duplicate',
    level: LEVEL_5,
    needsFinish: true,
    isUnmeasured: true,
    start: startWith((context) => logs(context, context.movingTag)),
    checker: logsChecker,
  },
  {
    name: 'watch',
    description: 'watched writes; the events must equal the committed writes, also after a watch resumes',
    needsFinish: true,
    start: startWith(watch),
    checker: watchChecker,
  },
  {
    name: 'locks',
    description:
      'contended locks that expire, are revoked or get stray writes; granted in order of arrival, with rising tokens',
    isUnmeasured: true,
    start: startWith(locks),
    checker: locksChecker,
  },
  MUTEX,
  {
    name: 'leases',
    description: 'leases that expire or are revoked; their keys must vanish together and not early',
    start: startWith(leases),
    checker: leasesChecker,
  },
  REDIS,
];
