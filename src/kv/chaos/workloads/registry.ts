/** Registry of workloads. */

import { APPEND } from './append.js';
import { BANK } from './bank.js';
import { BUSY_KEY } from './busy-key/workload.js';
import { COUNTER } from './counter.js';
import { DATASET } from './dataset.js';
import { LEASES } from './leases/workload.js';
import { LIST } from './list.js';
import { LOCKS } from './locks/workload.js';
import { LOG_APPENDS } from './logs/workload.js';
import { TXN } from './multi-key.js';
import { PHANTOMS } from './phantoms/workload.js';
import { PLAIN } from './plain.js';
import { REDIS } from './redis/workload.js';
import { REGISTER } from './register.js';
import { RETRIES } from './retries.js';
import { WATCH } from './watch.js';
import type { Workload } from './workload.js';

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
