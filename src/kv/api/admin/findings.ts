/** The findings of the cluster status: their codes, and what each code means to a caller. See docs/design/status.md. */
import * as z from 'zod';
import { component, type Infer } from './schemas.ts';

export const finding = component('Finding', {
  code: z.string().describe('Stable; later releases may add codes'),
  severity: z
    .enum(['critical', 'degraded', 'warning', 'info'])
    .describe('critical: requests fail or writes may be lost; degraded: the cluster serves, but is not healthy'),
  blocks_stop: z.boolean().describe('Whether a rolling restart should wait'),
  message: z.string(),
});

export type Finding = Infer<typeof finding>;

const CRITICAL = { severity: 'critical', blocks_stop: true } as const;
const FAULT = { severity: 'degraded', blocks_stop: true } as const;
/** A weakness that waiting does not end, or that a restart does not worsen. It must not block a rollout. */
const RISK = { severity: 'degraded', blocks_stop: false } as const;
const WARNING = { severity: 'warning', blocks_stop: false } as const;

/** In the order in which findings are listed. Describe each code in docs/operators/monitoring.md. */
const KINDS = {
  replica_diverged: CRITICAL,
  restore_in_progress: CRITICAL,
  level_too_low: CRITICAL,
  no_leader: CRITICAL,
  majority_lost: CRITICAL,
  keys_locked: CRITICAL,
  tokens_expired: CRITICAL,
  shard_full: CRITICAL,
  auth_missing: FAULT,
  auth_incomplete: RISK,
  removed_node_running: RISK,
  duplicate_node: RISK,
  recovery_unfinished: FAULT,
  verification_differences: FAULT,
  controller_no_leader: FAULT,
  tokens_expiring: FAULT,
  controller_majority_lost: FAULT,
  plan_blocked: FAULT,
  shard_degraded: FAULT,
  controller_degraded: FAULT,
  node_down: FAULT,
  node_degraded: FAULT,
  node_leaving: FAULT,
  link_down: FAULT,
  replica_missing: FAULT,
  disk_low: RISK,
  few_replicas: RISK,
  poor_spread: RISK,
  settings_differ: WARNING,
  quota_low: WARNING,
  plan_paused: WARNING,
  automation_blocked: WARNING,
  no_spare_capacity: WARNING,
  backup_corrupt: WARNING,
  backup_overdue: WARNING,
  verification_overdue: WARNING,
  certificate_expiring: WARNING,
  clock_offset: WARNING,
  leveldb_unpatched: WARNING,
  resharding: { severity: 'info', blocks_stop: true },
  idle_workers: { severity: 'info', blocks_stop: false },
} as const;

export type FindingCode = keyof typeof KINDS;

export const FINDING_CODES: readonly string[] = Object.keys(KINDS);

export const findingOf = (code: FindingCode, message: string): Finding => ({ code, ...KINDS[code], message });
