/** The API's error codes, each with its HTTP status and title. */

interface ErrorDefinition {
  readonly status: number;
  readonly title: string;
  /**
   * The request had no effect and may succeed if sent again. False for `outcome_unknown`: only the client can tell
   * whether an idempotency key or a condition makes the retry safe.
   */
  readonly retryable: boolean;
}

export const ERRORS = {
  key_not_found: { status: 404, title: 'Key not found', retryable: false },
  lease_not_found: { status: 404, title: 'Lease not found', retryable: false },
  lock_not_found: { status: 404, title: 'Lock not found', retryable: false },
  not_found: { status: 404, title: 'Not found', retryable: false },
  method_not_allowed: { status: 405, title: 'Method not allowed', retryable: false },
  invalid_key: { status: 400, title: 'Invalid key', retryable: false },
  invalid_argument: { status: 400, title: 'Invalid argument', retryable: false },
  invalid_body: { status: 400, title: 'Invalid body', retryable: false },
  cursor_expired: { status: 410, title: 'Cursor expired', retryable: false },
  snapshot_expired: { status: 410, title: 'Snapshot expired', retryable: false },
  log_truncated: { status: 410, title: 'Log truncated', retryable: false },
  epoch_pruned: { status: 410, title: 'Epoch pruned', retryable: false },
  precondition_failed: { status: 412, title: 'Precondition failed', retryable: false },
  value_too_large: { status: 413, title: 'Value too large', retryable: false },
  key_too_large: { status: 414, title: 'Key too large', retryable: false },
  wrong_shard: { status: 421, title: 'Wrong shard', retryable: true },
  wrong_cluster: { status: 421, title: 'Wrong cluster', retryable: false },
  plan_impossible: { status: 422, title: 'Plan impossible', retryable: false },
  conflict: { status: 409, title: 'Conflict', retryable: false },
  upgrade_required: { status: 409, title: 'Upgrade required', retryable: false },
  not_a_number: { status: 409, title: 'Not a number', retryable: false },
  out_of_range: { status: 409, title: 'Out of range', retryable: false },
  lease_full: { status: 409, title: 'Lease full', retryable: false },
  lock_held: { status: 409, title: 'Lock held', retryable: false },
  log_protected: { status: 409, title: 'Log protected', retryable: false },
  log_rewound: { status: 409, title: 'Log rewound', retryable: false },
  read_only: { status: 409, title: 'Read only', retryable: false },
  unauthenticated: { status: 401, title: 'Unauthenticated', retryable: false },
  permission_denied: { status: 403, title: 'Permission denied', retryable: false },
  overloaded: { status: 429, title: 'Overloaded', retryable: true },
  no_leader: { status: 503, title: 'No leader', retryable: true },
  slot_moving: { status: 503, title: 'Slot moving', retryable: true },
  unavailable: { status: 503, title: 'Unavailable', retryable: true },
  outcome_unknown: { status: 504, title: 'Outcome unknown', retryable: false },
  quota_exceeded: { status: 507, title: 'Quota exceeded', retryable: false },
  internal: { status: 500, title: 'Internal error', retryable: false },
} satisfies Record<string, ErrorDefinition>;

export type ErrorCode = keyof typeof ERRORS;

/** True for the errors of a write to a key that only its lock or its log may change. Other keys are not affected. */
export const isProtectedKey = ({ code }: { readonly code: ErrorCode }): boolean =>
  code === 'lock_held' || code === 'log_protected';

/** True if the error of a transaction may be due to only some of its writes, so that the others would pass without them. */
export const isOfSomeWrites = (error: { readonly code: ErrorCode; readonly reason?: string }): boolean =>
  isProtectedKey(error) ||
  error.code === 'read_only' ||
  error.code === 'quota_exceeded' ||
  error.reason === 'disk_full';
