/**
 * The model variants to check: the full model under several bounds, which must pass, and the model without each guard,
 * which must fail in a given way.
 */

/** An assertion name from the model, `cycle` for a livelock, or `quiet` for no violation. */
export type Finding = string;

export interface Variant {
  readonly name: string;
  readonly model: 'move.pml' | 'txn.pml' | 'shared-commit.pml' | 'range-locks.pml';
  /** `bfs` finds a shortest counterexample; `cycles` looks for livelocks. */
  readonly search: 'dfs' | 'bfs' | 'cycles';
  readonly defines: Readonly<Record<string, number>>;
  readonly expected: Finding;
  /** Has few states, so the verifier is compiled without optimization. */
  readonly small: boolean;
  /** Included in `--quick`. */
  readonly quick: boolean;
}

interface Bounds {
  readonly M: number;
  readonly W: number;
  readonly DCR?: number;
  readonly SCR?: number;
  readonly LAG?: number;
  readonly [flag: string]: number | undefined;
}

function defines(bounds: Bounds): Record<string, number> {
  const all: Record<string, number> = {};
  for (const [flag, value] of Object.entries({ DCR: 0, SCR: 0, LAG: 0, ...bounds })) {
    if (value !== undefined) all[flag] = value;
  }
  return all;
}

const holds = (name: string, bounds: Bounds, search: Variant['search'] = 'dfs', quick = false): Variant => ({
  name,
  model: 'move.pml',
  search,
  defines: defines(bounds),
  expected: 'quiet',
  small: quick,
  quick,
});

const QUICK = true;

const BOUNDS: readonly Variant[] = [
  holds('1 move, 2 writes, crashes', { M: 1, W: 2, DCR: 1, SCR: 1, LAG: 1, SHAPE: 1 }, 'dfs', QUICK),
  holds('2 moves, 2 writes', { M: 2, W: 2, LAG: 1, SHAPE: 1 }, 'dfs', QUICK),
  holds('1 move, 2 writes, a thaw', { M: 1, W: 2, LAG: 1, THAW: 1, SHAPE: 1 }, 'dfs', QUICK),
  holds('1 move, 3 writes, complete copies', { M: 1, W: 3, SCR: 1, LAG: 1, COPIED: 1 }, 'dfs', QUICK),
  holds('1 move, 2 writes, undone by its source', { M: 1, W: 2, LAG: 1, ALONE: 1, SHAPE: 1 }, 'dfs', QUICK),
  holds('a split, 2 writes, crashes', { M: 1, W: 2, DCR: 1, SCR: 1, SPLIT: 1, SHAPE: 1 }, 'dfs', QUICK),
  holds('a split and 1 more move, 1 write', { M: 2, W: 1, SPLIT: 1, COPIED: 1 }, 'dfs', QUICK),
  holds('2 moves, termination', { M: 2, W: 2 }, 'cycles', QUICK),
  holds('2 moves, 2 writes, crashes', { M: 2, W: 2, DCR: 1, SCR: 1, LAG: 1, SHAPE: 1, ANY: 1 }),
  holds('3 moves, 2 writes', { M: 3, W: 2, ANY: 1 }, 'dfs', QUICK),
  holds('2 moves, 3 writes', { M: 2, W: 3, LAG: 1 }),
  holds('1 move, 3 writes, many crashes', { M: 1, W: 3, DCR: 2, SCR: 1, LAG: 2, OLDLAG: 1, SHAPE: 1 }),
  holds('2 moves, very old copies', { M: 2, W: 2, SCR: 1, LAG: 1, OLDLAG: 1 }),
  holds('2 moves, complete copies', { M: 2, W: 2, SCR: 1, LAG: 1, COPIED: 1, ANY: 1 }),
  holds('1 move, a thaw, crashes', { M: 1, W: 2, DCR: 1, SCR: 1, LAG: 1, THAW: 1, SHAPE: 1 }),
  holds('2 moves, thaws', { M: 2, W: 2, THAW: 1 }),
  holds('2 moves, the first undone by its source', { M: 2, W: 2, ALONE: 1 }),
  holds('1 move, a thaw, crashes, undone by its source', { M: 1, W: 1, DCR: 1, SCR: 1, LAG: 1, THAW: 1, ALONE: 1 }),
  holds('a split, a thaw, crashes, undone by its source', { M: 1, W: 1, DCR: 1, SPLIT: 1, THAW: 1, ALONE: 1 }),
  holds('a split and 1 more move, 2 writes, a crash', { M: 2, W: 2, DCR: 1, SPLIT: 1 }),
  holds('3 moves, 2 writes, crashes', { M: 3, W: 2, DCR: 1, SCR: 1, LAG: 1, SHAPE: 1, ANY: 1 }),
  holds('3 moves, thaws, undone by their sources', { M: 3, W: 2, THAW: 1, ALONE: 3, ANY: 1 }),
  holds('2 moves, crashes, termination', { M: 2, W: 2, SCR: 1, LAG: 1 }, 'cycles'),
  holds('a thaw, crashes, termination', { M: 1, W: 1, DCR: 1, SCR: 1, LAG: 1, THAW: 1 }, 'cycles'),
];

/** Disables the late-message assertion, so that the search reaches the more serious consequence. */
const SMALL: Bounds = { M: 2, W: 2, LATE: 0 };
const LATE: Bounds = { M: 2, W: 2, LATE: 1 };
const AGAIN: Bounds = { M: 3, W: 1, LATE: 1 };
const CRASH: Bounds = { M: 1, W: 1, DCR: 1 };
const COPY: Bounds = { M: 1, W: 2, LAG: 1, LATE: 0, COPIED: 1 };
const THAW: Bounds = { M: 1, W: 1, LATE: 0, THAW: 1 };
const SPLIT: Bounds = { M: 1, W: 1, LATE: 0, SPLIT: 1 };
/** The next move starts during an abort. Final states are not checked, because they fail anyway. */
const EARLY: Bounds = { M: 2, W: 2, LATE: 0, ENDS: 0, COPIED: 1, G_NEXT: 0 };

const without = (
  guards: string,
  expected: Finding,
  bounds: Bounds = SMALL,
  search: Variant['search'] = 'bfs',
): Variant => {
  const dropped = Object.fromEntries(guards.split(' + ').map((guard) => [`G_${guard}`, 0]));
  return {
    name: `without ${guards}`,
    model: 'move.pml',
    search,
    defines: { ...defines(bounds), ...dropped },
    expected,
    small: true,
    quick: true,
  };
};

const DROPPED: readonly Variant[] = [
  without('BE_FLOOR', 'DATA_LOST'),
  without('PG_FLOOR', 'TWO_OWNERS'),
  without('PG_MOVE', 'STUCK'),
  without('PG_REV', 'MISMATCH', COPY),
  without('PG_TOMB', 'MISMATCH', COPY),
  without('NOTE', 'MISMATCH', COPY),
  without('FZ_MOVE', 'LATE_EFFECT', LATE),
  without('FZ_EXP', 'STUCK'),
  without('FZ_ROUND', 'cycle', THAW, 'cycles'),
  without('FZ_APPLY', 'WRONG_DATA'),
  without('IN_MOVE', 'TWO_OWNERS'),
  without('IN_ROUND', 'TWO_OWNERS', THAW),
  without('IN_SUM', 'WRONG_DATA'),
  without('IN_SREV', 'WRONG_DATA'),
  without('FE_MOVE', 'LATE_EFFECT', { ...THAW, M: 2, LATE: 1 }),
  without('FE_INST', 'TWO_OWNERS', THAW),
  without('TH_MOVE', 'TWO_OWNERS', { ...THAW, M: 2 }),
  without('TH_ROUND', 'TWO_OWNERS', THAW),
  without('TH_PROOF', 'TWO_OWNERS', THAW),
  without('AB_REC', 'TWO_OWNERS'),
  without('AB_FLOOR', 'TWO_OWNERS'),
  without('AB_KEEP', 'TWO_OWNERS'),
  without('AB_INST', 'DATA_LOST'),
  without('AB_MOVE', 'LATE_EFFECT', LATE),
  without('UN_MOVE', 'TWO_OWNERS'),
  without('UN_REC', 'LATE_EFFECT', LATE),
  without('UN_FLOOR', 'LATE_EFFECT', LATE),
  without('UN_PROOF', 'TWO_OWNERS'),
  without('TB_PROOF', 'TWO_OWNERS', { M: 1, W: 1, LATE: 0, ALONE: 1 }),
  without('RE_MOVE', 'LATE_EFFECT', AGAIN, 'dfs'),
  without('RE_FRZ', 'DATA_LOST'),
  without('RE_PROOF', 'DATA_LOST'),
  without('RE_PUB', 'STUCK', CRASH),
  without('IDEM', 'WRONG_DATA'),
  without('PB_CUR', 'WRONG_MAP', { M: 2, W: 1, DCR: 1, LATE: 0 }, 'dfs'),
  without('PB_PROOF', 'DATA_LOST'),
  without('NEXT', 'STUCK'),
  without('SP_FIRST', 'DIVERGED', SPLIT),
  without('SP_EXACT', 'DIVERGED', SPLIT),
  without('SP_BLANK', 'DATA_LOST', SPLIT),
  without('SP_NEW', 'DIVERGED', { ...SPLIT, M: 2 }),
  without('SP_LOG', 'TWO_OWNERS', SPLIT),
  without('SP_SKIP', 'STUCK', SPLIT),
  { ...without('', 'TWO_OWNERS'), name: 'epochs for move ids, not below', defines: { ...defines(SMALL), EPOCH: 1 } },
  { ...without('', 'STUCK'), name: 'epochs for move ids, above', defines: { ...defines(SMALL), EPOCH: 2 } },
];

/** Redundant guards: removing one alone is harmless, and fails only together with another. */
const BACKED_UP: readonly Variant[] = (
  [
    { ...without('NEXT', 'quiet', EARLY), name: 'without NEXT, final states unchecked' },
    without('BE_OWN', 'quiet'),
    without('NEXT + BE_OWN', 'TWO_OWNERS', EARLY),
    without('PG_NONE', 'quiet'),
    without('NEXT + PG_NONE', 'MISMATCH', EARLY),
    without('AB_NONE', 'quiet'),
    without('NEXT + AB_NONE', 'DATA_LOST', EARLY),
    without('CX_LOG', 'quiet', CRASH),
    without('REFUSED', 'quiet', CRASH),
    without('CX_LOG + REFUSED', 'STUCK', CRASH),
  ] satisfies Variant[]
).map((variant) => ({ ...variant, quick: false }));

/** Shows that the `ANY` abstraction still detects each missing guard against late messages. */
const AGAINST_ANY: readonly Variant[] = [
  'BE_FLOOR',
  'PG_FLOOR',
  'PG_MOVE',
  'FZ_MOVE',
  'IN_MOVE',
  'FE_MOVE',
  'TH_MOVE',
  'AB_MOVE',
  'UN_MOVE',
  'RE_MOVE',
].map((guard) => ({
  ...without(guard, 'LATE_EFFECT', { ...LATE, ENDS: 0, ANY: 1 }),
  name: `without ${guard}, any late command`,
  quick: false,
}));

export const VARIANTS: readonly Variant[] = [...BOUNDS, ...DROPPED, ...AGAINST_ANY, ...BACKED_UP];
