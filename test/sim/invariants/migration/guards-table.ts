/**
 * The guards table of docs/design/migration.md as data: for each migration step and slot status, the required result
 * and the next status. Deliberately independent of the store's implementation.
 */
import type { SlotCommand, SlotResponse } from '../../../../src/shardctrl/index.ts';

export type SlotStateName = 'none' | 'own' | 'exporting' | 'frozen' | 'importing';
export type OutcomeName = 'open' | 'installed' | 'aborted' | 'undone' | 'given';

/** A slot's migration status in one shard. */
export interface SlotStatus {
  readonly state: SlotStateName;
  readonly move: number;
  readonly highestMove: number;
  readonly outcome: OutcomeName;
  readonly freezeRound: number;
  readonly fencedRound: number;
}

export const UNOWNED: SlotStatus = {
  state: 'none',
  move: 0,
  highestMove: 0,
  outcome: 'open',
  freezeRound: 0,
  fencedRound: 0,
};

export type GuardedKind = SlotCommand['kind'] | 'page';

export interface Step {
  readonly kind: GuardedKind;
  readonly move: number;
  /** 0 for steps without a round. */
  readonly round: number;
}

export interface Cell {
  readonly result: SlotResponse['kind'];
  /** null if nothing changes, because the step is rejected or is a duplicate. */
  readonly next: SlotStatus | null;
}

interface Row {
  readonly accepted: (status: SlotStatus, step: Step) => boolean;
  readonly result: SlotResponse['kind'];
  readonly effect: (status: SlotStatus, step: Step) => Partial<SlotStatus>;
  /** Results for a step that is not accepted. The first match applies. */
  readonly otherwise: readonly (readonly [SlotResponse['kind'], (status: SlotStatus, step: Step) => boolean])[];
}

type Test = (status: SlotStatus, step: Step) => boolean;

const always: Test = () => true;
const isNew: Test = (status, { move }) => move > status.highestMove;
const isOver: Test = (status, { move }) => move < status.highestMove;
const isSeen: Test = (status, { move }) => move <= status.highestMove;
const at =
  (...states: SlotStateName[]): Test =>
  ({ state }) =>
    states.includes(state);
const inMove =
  (...states: SlotStateName[]): Test =>
  (status, { move }) =>
    states.includes(status.state) && status.move === move;
const endedAs =
  (outcome: OutcomeName): Test =>
  (status, { move }) =>
    status.highestMove === move && status.outcome === outcome;
const both =
  (a: Test, b: Test): Test =>
  (status, step) =>
    a(status, step) && b(status, step);
const either =
  (a: Test, b: Test): Test =>
  (status, step) =>
    a(status, step) || b(status, step);

const laterThanLast: Test = (status, { round }) => round > status.freezeRound;
const isLast: Test = (status, { round }) => round === status.freezeRound;
const beforeLast: Test = (status, { round }) => round < status.freezeRound;
const notFenced: Test = (status, { round }) => round > status.fencedRound;

const enters =
  (state: SlotStateName) =>
  (_: SlotStatus, step: Step): Partial<SlotStatus> => ({
    state,
    move: step.move,
    highestMove: step.move,
    outcome: 'open',
    freezeRound: 0,
    fencedRound: 0,
  });
const ends =
  (state: SlotStateName, outcome: OutcomeName) =>
  (_: SlotStatus, step: Step): Partial<SlotStatus> => ({
    state,
    outcome,
    move: 0,
    highestMove: step.move,
  });

const TABLE: Readonly<Record<GuardedKind, Row>> = {
  begin_export: {
    accepted: both(at('own'), isNew),
    result: 'ok',
    effect: enters('exporting'),
    otherwise: [
      ['ok', inMove('exporting', 'frozen')],
      ['undone', endedAs('undone')],
      ['stale', isSeen],
      ['busy', always],
    ],
  },
  page: {
    accepted: either(both(at('none'), isNew), inMove('importing')),
    result: 'ok',
    effect: (status, step) => (status.state === 'none' ? enters('importing')(status, step) : {}),
    otherwise: [
      ['aborted', endedAs('aborted')],
      ['ok', endedAs('installed')],
      ['stale', isSeen],
      ['busy', always],
    ],
  },
  freeze: {
    accepted: both(inMove('exporting'), laterThanLast),
    result: 'frozen',
    effect: (_, { round }) => ({ state: 'frozen', freezeRound: round }),
    otherwise: [
      ['frozen', both(inMove('frozen'), isLast)],
      ['round_over', both(inMove('frozen'), beforeLast)],
      ['round_over', inMove('exporting')],
      ['stale', always],
    ],
  },
  /** Assumes equal digests. Otherwise the result is `mismatch` and nothing changes. */
  install: {
    accepted: both(inMove('importing'), notFenced),
    result: 'installed',
    effect: ends('own', 'installed'),
    otherwise: [
      ['installed', endedAs('installed')],
      ['aborted', endedAs('aborted')],
      ['round_over', inMove('importing')],
      ['stale', always],
    ],
  },
  fence: {
    accepted: both(inMove('importing'), notFenced),
    result: 'ok',
    effect: (_, { round }) => ({ fencedRound: round }),
    otherwise: [
      ['ok', inMove('importing')],
      ['installed', endedAs('installed')],
      ['aborted', endedAs('aborted')],
      ['stale', always],
    ],
  },
  thaw: {
    accepted: both(inMove('frozen'), isLast),
    result: 'thawed',
    effect: () => ({ state: 'exporting' }),
    otherwise: [
      ['thawed', both(inMove('frozen'), beforeLast)],
      [
        'thawed',
        (status, step) => inMove('exporting')(status, step) && step.round > 0 && step.round <= status.freezeRound,
      ],
      ['stale', always],
    ],
  },
  abort_import: {
    accepted: either(inMove('importing'), both(at('none'), isNew)),
    result: 'aborted',
    effect: ends('none', 'aborted'),
    otherwise: [
      ['aborted', endedAs('aborted')],
      ['installed', endedAs('installed')],
      ['ended', isOver],
      ['stale', isSeen],
      ['busy', always],
    ],
  },
  unfreeze: {
    accepted: either(inMove('exporting', 'frozen'), both(at('own'), isNew)),
    result: 'ok',
    effect: ends('own', 'undone'),
    otherwise: [
      ['ok', endedAs('undone')],
      ['ended', isOver],
      ['stale', isSeen],
      ['busy', always],
    ],
  },
  release: {
    accepted: inMove('frozen'),
    result: 'ok',
    effect: ends('none', 'given'),
    otherwise: [
      ['ok', endedAs('given')],
      ['ok', isOver],
      ['stale', always],
    ],
  },
};

export function cell(status: SlotStatus, step: Step): Cell {
  const row = TABLE[step.kind];
  if (row.accepted(status, step)) return { result: row.result, next: { ...status, ...row.effect(status, step) } };
  for (const [result, holds] of row.otherwise) if (holds(status, step)) return { result: result, next: null };
  throw new Error(`no rule matches ${step.kind}`);
}

export const servesWrites = (status: SlotStatus): boolean => status.state === 'own' || status.state === 'exporting';
