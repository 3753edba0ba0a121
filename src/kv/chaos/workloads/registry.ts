/** Registry of workloads. */

import { APPEND } from './append.ts';
import { BANK } from './bank.ts';
import { BUSY_KEY } from './busy-key/workload.ts';
import { COUNTER } from './counter.ts';
import { DATASET } from './dataset.ts';
import { LEASES } from './leases/workload.ts';
import { LIST } from './list.ts';
import { LOCKS } from './locks/workload.ts';
import { LOG_APPENDS } from './logs/workload.ts';
import { TXN } from './multi-key.ts';
import { PHANTOMS } from './phantoms/workload.ts';
import { PLAIN } from './plain.ts';
import { REDIS } from './redis/workload.ts';
import { REGISTER } from './register.ts';
import { RETRIES } from './retries.ts';
import { WATCH } from './watch.ts';
import type { Workload } from './workload.ts';

export const WORKLOADS: readonly Workload[] = [
  REGISTER,
  PLAIN,
  APPEND,
  COUNTER,
  RETRIES,
  LIST,
  DATASET,
  BANK,
  TXN,
  BUSY_KEY,
  PHANTOMS,
  LOG_APPENDS,
  WATCH,
  LOCKS,
  LEASES,
  REDIS,
];

/** The workloads that a saved report may have. Version 0.6.0 recorded the long turns of `locks` as `mutex`. */
export const SAVED_WORKLOADS: readonly Workload[] = [...WORKLOADS, { ...LOCKS, name: 'mutex' }];
