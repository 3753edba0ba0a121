/**
 * Checks that the guards in move.pml, in move-guards.ts and in the simulator's guards table agree for every valid slot
 * state. Does not need Spin.
 */
import { readFileSync } from 'node:fs';
import { runInNewContext } from 'node:vm';
import { describe, expect, it } from 'vitest';
import * as guards from '../../src/kv/storage/store/migration/move-guards.ts';
import { SlotControl } from '../../src/kv/storage/store/state/slot-control.ts';
import { MoveOutcome, SlotState } from '../../src/shardctrl/index.ts';
import { cell, type GuardedKind, type SlotStatus } from '../sim/invariants/migration/guards-table.ts';
import { MODEL, read, violations } from './spin.ts';
import { VARIANTS } from './variants.ts';

const model = readFileSync(MODEL, 'utf8');

type Guard = (shard: number, move: number, round?: number) => boolean;

const STATES = ['none', 'own', 'exporting', 'frozen', 'importing'] as const;
const OUTCOMES = ['open', 'installed', 'aborted', 'undone', 'given'] as const;

const flagsOf = (text: string): string[] => [...text.matchAll(/^#ifndef G_(\w+)/gm)].map(([, name]) => name!);
const codeOf = (name: string): number =>
  Number(new RegExp(`^#define ${name} +(\\d+)\\b`, 'm').exec(model)?.[1] ?? Number.NaN);

/** Evaluates the model's guard macros as JavaScript, in which their expressions mean the same. */
function guardsOf(slot: SlotStatus): Readonly<Record<string, Guard>> {
  const section =
    /---- the guards table: [\s\S]*?\*\/\n([\s\S]*?)\/\* ---- end of the guards table/.exec(model)?.[1] ?? '';
  const macros = [...section.matchAll(/^#define (\w+)\(([^)]*)\) +(.*)$/gm)];
  const functions = macros.map(
    ([, name, parameters, body]) => `function ${name}(${parameters}) { return !!(${body}); }`,
  );
  const helpers = `
    function SAME(x, m) { return x == m; }
    function NEWER(m, x) { return m > x; }
    function serves(s) { return st[s] == OWN || st[s] == EXP; }
    function holds(s) { return serves(s) || st[s] == FRZ; }`;
  const context: Record<string, unknown> = {
    st: [STATES.indexOf(slot.state)],
    mv: [slot.move],
    fl: [slot.highestMove],
    out: [OUTCOMES.indexOf(slot.outcome)],
    fr: [slot.freezeRound],
    lr: [slot.fencedRound],
  };
  for (const flag of flagsOf(model)) context[`G_${flag}`] = true;
  for (const name of ['NONE', 'OWN', 'EXP', 'FRZ', 'IMP', 'INST', 'ABRT', 'UNDO', 'GAVE']) {
    context[name] = codeOf(name);
  }
  const names = macros.map(([, name]) => name).join(', ');
  return runInNewContext(`${helpers}\n${functions.join('\n')}\n({ ${names} })`, context) as Record<string, Guard>;
}

/** Yields the valid combinations of slot fields. The model asserts them as `shaped` with -DSHAPE=1. */
function* shapes(): Generator<SlotStatus, void, void> {
  const rounds = [0, 1, 2];
  const highestMoves = [0, 1, 2, 3];
  for (const state of STATES) {
    for (const highestMove of highestMoves) {
      for (const outcome of OUTCOMES) {
        const move = state === 'none' || state === 'own' ? 0 : highestMove;
        if (!fits(state, outcome, highestMove)) continue;
        for (const freezeRound of rounds) {
          if (state === 'frozen' && freezeRound === 0) continue;
          for (const fencedRound of rounds) {
            yield { state, move, highestMove, outcome, freezeRound, fencedRound };
          }
        }
      }
    }
  }
}

function fits(state: SlotStatus['state'], outcome: SlotStatus['outcome'], highestMove: number): boolean {
  if (highestMove === 0) return outcome === 'open' && (state === 'none' || state === 'own');
  switch (state) {
    case 'none':
      return outcome === 'aborted' || outcome === 'given';
    case 'own':
      return outcome === 'installed' || outcome === 'undone';
    default:
      return outcome === 'open';
  }
}

/** Shared because it is large. */
const control = new SlotControl();

function controlOf(slot: SlotStatus): SlotControl {
  control.state[0] = STATES.indexOf(slot.state);
  control.outcome[0] = OUTCOMES.indexOf(slot.outcome);
  control.move[0] = slot.move;
  control.highestMove[0] = slot.highestMove;
  control.freezeRound[0] = slot.freezeRound;
  control.fencedRound[0] = slot.fencedRound;
  return control;
}

/** Returns the implementation's verdict. */
function verdictOf(kind: GuardedKind, slot: SlotStatus, m: number, r: number): string {
  controlOf(slot);
  switch (kind) {
    case 'begin_export':
      return guards.checkBeginExport(control, 0, m);
    case 'page':
      return guards.checkPage(control, 0, m);
    case 'freeze':
      return guards.checkFreeze(control, 0, m, r);
    case 'install':
      return guards.checkInstall(control, 0, m, r);
    case 'fence':
      return guards.checkFence(control, 0, m, r);
    case 'thaw':
      return guards.checkThaw(control, 0, m, r);
    case 'abort_import':
      return guards.checkAbortImport(control, 0, m);
    case 'unfreeze':
      return guards.checkUnfreeze(control, 0, m);
    case 'release':
      return guards.checkRelease(control, 0, m);
  }
}

/** For each command, the model's macros and the verdicts they correspond to. */
const STEPS: Readonly<Record<GuardedKind, readonly (readonly [guard: string, verdicts: readonly string[]])[]>> = {
  begin_export: [
    ['doBegin', ['do']],
    ['saysBegun', ['ok']],
  ],
  page: [],
  freeze: [
    ['doFreeze', ['do']],
    ['saysFrozen', ['frozen']],
    ['saysOver', ['round_over']],
  ],
  install: [
    ['doInstall', ['do']],
    ['saysInstalled', ['installed']],
    ['saysAborted', ['aborted']],
  ],
  fence: [
    ['doFence', ['do']],
    ['saysFenced', ['ok']],
    ['saysInstalled', ['installed']],
  ],
  thaw: [
    ['doThaw', ['do']],
    ['saysThawed', ['thawed']],
  ],
  abort_import: [
    ['doAbort', ['do']],
    ['saysAborted', ['aborted']],
    ['saysInstalled', ['installed']],
  ],
  unfreeze: [
    ['doUnfreeze', ['do']],
    ['saysUndone', ['ok', 'ended']],
  ],
  release: [
    ['doRelease', ['do']],
    ['saysReleased', ['ok']],
  ],
};
const KINDS = Object.keys(STEPS) as GuardedKind[];
const MOVES = [1, 2, 3, 4];
const ROUNDS = [1, 2, 3];

function* cases(): Generator<
  [slot: SlotStatus, model: Readonly<Record<string, Guard>>, m: number, r: number],
  void,
  void
> {
  for (const slot of shapes()) {
    const called = guardsOf(slot);
    for (const m of MOVES) for (const r of ROUNDS) yield [slot, called, m, r];
  }
}

describe('model and code', () => {
  it('number states and outcomes alike', () => {
    expect(['NONE', 'OWN', 'EXP', 'FRZ', 'IMP'].map(codeOf)).toEqual(Object.values(SlotState));
    expect(['OPEN', 'INST', 'ABRT', 'UNDO', 'GAVE'].map(codeOf)).toEqual(Object.values(MoveOutcome));
  });

  it('name the same guard functions', () => {
    const named = new Set([...model.matchAll(/^#ifndef G_\w+ +\/\* (check\w+): /gm)].map(([, name]) => name!));
    expect([...named].sort()).toEqual(Object.keys(guards).sort());
  });

  it('agree on every command in every slot state', () => {
    const differences: string[] = [];
    let compared = 0;
    for (const [slot, called, m, r] of cases()) {
      const differs = (name: string, inModel: boolean, inCode: boolean): void => {
        compared++;
        if (inModel !== inCode)
          differences.push(`${name} m=${m} r=${r} ${JSON.stringify(slot)}: ${inModel}, code ${inCode}`);
      };
      for (const kind of KINDS) {
        const verdict = verdictOf(kind, slot, m, r);
        for (const [name, verdicts] of STEPS[kind]) differs(name, called[name]!(0, m, r), verdicts.includes(verdict));
      }
      differs('page', called['doOpen']!(0, m) || called['doJoin']!(0, m), verdictOf('page', slot, m, r) === 'do');
      differs('takesWrites', called['takesWrites']!(0, m), controlOf(slot).serves(0));
    }
    expect(differences.slice(0, 5)).toEqual([]);
    expect(compared).toBeGreaterThan(10_000);
  });
});

describe('simulator guards table and code', () => {
  it('agree on every command in every slot state', () => {
    const done: Readonly<Record<string, string>> = {
      freeze: 'frozen',
      install: 'installed',
      thaw: 'thawed',
      abort_import: 'aborted',
    };
    const differences: string[] = [];
    for (const slot of shapes()) {
      for (const kind of KINDS) {
        for (const move of MOVES) {
          for (const round of ROUNDS) {
            const { result: answer, next } = cell(slot, { kind, move, round });
            const verdict = verdictOf(kind, slot, move, round);
            const inCode = verdict === 'do' ? (done[kind] ?? 'ok') : verdict;
            const taken = next !== null;
            if (answer !== inCode || taken !== (verdict === 'do')) {
              differences.push(
                `${kind} m=${move} r=${round} ${JSON.stringify(slot)}: ${answer} ${taken}, code ${verdict}`,
              );
            }
          }
        }
      }
    }
    expect(differences.slice(0, 5)).toEqual([]);
  });
});

describe('model variants', () => {
  it('remove each guard and expect known violations', () => {
    const dropped = VARIANTS.flatMap(({ defines, expected }) =>
      Object.keys(defines)
        .filter((flag) => flag.startsWith('G_') && expected !== 'quiet')
        .map((flag) => flag.slice(2)),
    );
    expect([...new Set(dropped)].sort()).toEqual(flagsOf(model).sort());
    const names = new Set(['quiet', 'cycle', ...violations(model).values()]);
    expect(VARIANTS.filter(({ expected }) => !names.has(expected))).toEqual([]);
    expect(new Set(VARIANTS.map(({ name }) => name)).size).toBe(VARIANTS.length);
  });

  it('set only flags that the model defines', () => {
    const known = new Set([...model.matchAll(/^#ifndef (\w+)/gm)].map(([, name]) => name!));
    expect(VARIANTS.flatMap(({ defines }) => Object.keys(defines)).filter((flag) => !known.has(flag))).toEqual([]);
  });
});

describe('verifier output', () => {
  const names = violations(model);
  const tail = (errors: number): string =>
    `State-vector 124 byte, depth reached 67, errors: ${errors}\n    1234 states, stored\n`;

  it.each([
    ['quiet', tail(0)],
    ['TWO_OWNERS', `pan:1: assertion violated ( !((a&&b))||(101==0)) (at depth 20)\n${tail(1)}`],
    ['cycle', `pan:1: non-progress cycle (at depth 18)\n${tail(1)}`],
    ['unfinished', 'Depth= 67 States= 1e+06'],
    ['unfinished', `error: max search depth too small\n${tail(0)}`],
    ['unfinished', `pan: reached -DMEMLIM bound\nWarning: Search not completed\n${tail(0)}`],
  ])('is parsed as %s', (found, text) => {
    expect(read(text, names).found).toBe(found);
  });
});
