/**
 * Models one key of the HTTP API (docs/api.md): conditional put and delete, get, revisions and versions.
 *
 * After a write with an unknown revision, the state holds a lower bound until an operation reports the exact number.
 *
 * Record TTL expiry as an open delete conditional on the put's revision, called at the earliest expiry time.
 */
import type { Condition, Operation, Outcome } from './history.ts';
import { INVALID_STEP, type Model, type Step } from './model.ts';
import { prepareRegister, writeRank } from './register-hints.ts';

export interface RegisterState {
  readonly present: boolean;
  /** Null if the key is missing or the value is never read. */
  readonly value: string | null;
  /** Revision of the last put or delete; initially 0. */
  readonly revision: number;
  /** False if `revision` is only a lower bound. */
  readonly exact: boolean;
  /** 0 if the key is missing; null if the history reports no versions. */
  readonly version: number | null;
}

const EMPTY: RegisterState = { present: false, value: null, revision: 0, exact: true, version: 0 };

export const registerModel: Model<RegisterState> = {
  name: 'register',
  init: () => EMPTY,
  step,
  fingerprint: (state) => {
    const { present, value, exact, version } = state;
    if (!present) return '-';
    return `${exact ? state.revision : '>'}:${version ?? ''}:${value === null ? '' : `"${value}`}`;
  },
  cost: ({ present, revision, exact }) => (present && exact ? 0 : revision),
  reached: ({ revision }) => writeRank(revision),
  describe,
  marker: ({ present, value }) => (present ? value : null),
  prepare: (operations) => prepareRegister(operations, EMPTY),
};

function step(state: RegisterState, op: Operation): Step<RegisterState> {
  const { outcome } = op;
  switch (outcome.kind) {
    case 'stored':
    case 'deleted':
      return write(state, op);
    case 'unknown':
      return op.kind === 'get' ? { ok: true, state } : write(state, op);
    case 'found':
      return find(state, outcome);
    case 'missing':
      return miss(state, op.condition);
    case 'precondition_failed':
      return failPrecondition(state, op.condition, outcome.revision);
    case 'failed':
      return { ok: true, state };
  }
}

/** Narrows the state to an exact revision. Returns null if that is impossible. */
function withRevision(state: RegisterState, revision: number): RegisterState | null {
  if (!state.present) return null;
  if (state.exact) return state.revision === revision ? state : null;
  return revision >= state.revision ? { ...state, revision, exact: true } : null;
}

function write(before: RegisterState, op: Operation): Step<RegisterState> {
  const { condition, outcome } = op;
  let state = before;
  if (condition.kind === 'absent' && state.present) return INVALID_STEP;
  if (condition.kind === 'exists' && !state.present) return INVALID_STEP;
  if (condition.kind === 'revision') {
    const matched = withRevision(state, condition.revision);
    if (matched === null) return INVALID_STEP;
    state = matched;
  }
  const reported = 'revision' in outcome ? (outcome.revision ?? null) : null;
  if (reported !== null && reported <= state.revision) return INVALID_STEP;
  const revision = reported ?? state.revision + 1;
  const exact = reported !== null;
  if (op.kind === 'delete') {
    // Deleting a missing key returns `missing` and consumes no revision.
    if (!state.present) return outcome.kind === 'unknown' ? { ok: true, state } : INVALID_STEP;
    const version = state.version === null ? null : 0;
    return { ok: true, state: { present: false, value: null, revision, exact, version } };
  }
  const version = state.version === null ? null : state.version + 1;
  if (outcome.kind === 'stored') {
    if (outcome.created !== undefined && outcome.created === state.present) return INVALID_STEP;
    if (!sameVersion(outcome.version, version)) return INVALID_STEP;
  }
  return { ok: true, state: { present: true, value: op.value, revision, exact, version } };
}

const sameVersion = (reported: number | undefined, version: number | null): boolean =>
  reported === undefined || version === null || reported === version;

function find(state: RegisterState, outcome: Extract<Outcome, { kind: 'found' }>): Step<RegisterState> {
  if (!state.present || state.value !== outcome.value || !sameVersion(outcome.version, state.version))
    return INVALID_STEP;
  if (outcome.revision === undefined) return { ok: true, state };
  const matched = withRevision(state, outcome.revision);
  return matched === null ? INVALID_STEP : { ok: true, state: matched };
}

/** Checks a `missing` outcome. With if-match, the outcome would have been a failed precondition instead. */
function miss(state: RegisterState, condition: Condition): Step<RegisterState> {
  if (state.present || condition.kind === 'exists' || condition.kind === 'revision') return INVALID_STEP;
  return { ok: true, state };
}

function failPrecondition(
  state: RegisterState,
  condition: Condition,
  reported: number | null | undefined,
): Step<RegisterState> {
  if (condition.kind === 'none') return INVALID_STEP;
  if (!state.present) {
    return condition.kind === 'absent' || (reported !== undefined && reported !== null)
      ? INVALID_STEP
      : { ok: true, state };
  }
  if (condition.kind === 'exists' || reported === null) return INVALID_STEP;
  if (reported === undefined) {
    const holds = condition.kind === 'revision' && state.exact && state.revision === condition.revision;
    return holds ? INVALID_STEP : { ok: true, state };
  }
  if (condition.kind === 'revision' && condition.revision === reported) return INVALID_STEP;
  const matched = withRevision(state, reported);
  return matched === null ? INVALID_STEP : { ok: true, state: matched };
}

function describe({ present, value, revision, exact, version }: RegisterState): string {
  const numbered = `${exact ? 'revision' : 'revision at least'} ${revision}`;
  if (!present) return revision === 0 ? 'no key, never written' : `no key (removed at ${numbered})`;
  const shown = value === null ? 'an unread value' : `value ${JSON.stringify(value)}`;
  return `${shown}, ${numbered}${version === null ? '' : `, version ${version}`}`;
}
