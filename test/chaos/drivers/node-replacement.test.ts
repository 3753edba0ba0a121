/** Tests the order of node replacement steps and the choice of leader transfers. */
import { describe, expect, it } from 'vitest';
import { SimRandom } from '../../support/random.js';
import { drawTransfer } from './leader-transfer.js';
import { hasSettled, nextStep, type ReplacementState } from './node-replacement.js';
import { viewOf } from './view-fixtures.js';

const THREE = viewOf('n1 n2 n3', { s1: 'n1 n2 n3', s2: 'n2 n1 n3' });
const FOUR = viewOf('n1 n2 n3 n4', { s1: 'n1 n2 n3', s2: 'n2 n1 n4' }, 'n1 n2 n3');
const state = (more: Partial<ReplacementState> = {}): ReplacementState => ({
  view: FOUR,
  nodes: ['n1', 'n2', 'n3', 'n4'],
  vacant: false,
  lost: new Set(),
  joining: null,
  leaving: null,
  ...more,
});

describe('nextStep', () => {
  it('adds a node on the vacant host', () => {
    const vacant = state({ view: THREE, nodes: ['n1', 'n2', 'n3'], vacant: true });
    expect(nextStep(vacant, true)).toEqual({ kind: 'add' });
    expect(nextStep(vacant, false)).toEqual({ kind: 'wait' });
  });

  it('waits until the joining node has replicas', () => {
    expect(nextStep(state({ view: THREE, joining: 'n4' }), true)).toEqual({ kind: 'wait' });
    const filling = viewOf('n1 n2 n3 n4', { s1: 'n1 n2 n3 n4+', s2: 'n2 n1 n3' });
    expect(nextStep(state({ view: filling, joining: 'n4' }), true)).toEqual({ kind: 'wait' });
    expect(nextStep(state({ joining: 'n4' }), true)).toEqual({ kind: 'joined', id: 'n4' });
    expect(nextStep(state({ joining: 'n4' }), false)).toEqual({ kind: 'joined', id: 'n4' });
    expect(nextStep(state({ view: null, joining: 'n4' }), true)).toEqual({ kind: 'wait' });
  });

  it('drains an older node, preferring a lost one', () => {
    expect(nextStep(state(), true)).toEqual({ kind: 'choose', candidates: ['n1', 'n2', 'n3'] });
    expect(nextStep(state({ lost: new Set(['n2']) }), true)).toEqual({ kind: 'choose', candidates: ['n2'] });
    // The newest node may be the lost one.
    expect(nextStep(state({ lost: new Set(['n4']) }), true)).toEqual({ kind: 'choose', candidates: ['n4'] });
    expect(nextStep(state(), false)).toEqual({ kind: 'wait' });
  });

  it('repeats the drain request until it is acknowledged', () => {
    const chosen = state({ leaving: { id: 'n1', acknowledged: false } });
    for (const mayStart of [true, false]) expect(nextStep(chosen, mayStart)).toEqual({ kind: 'drain', id: 'n1' });
  });

  it('deletes a node only after it has left', () => {
    const leaving = { id: 'n1', acknowledged: true };
    expect(nextStep(state({ leaving }), true)).toEqual({ kind: 'wait' });
    const left = viewOf('n2 n3 n4', { s1: 'n2 n3 n4', s2: 'n2 n3 n4' });
    for (const mayStart of [true, false])
      expect(nextStep(state({ view: left, leaving }), mayStart)).toEqual({ kind: 'remove', id: 'n1' });
    expect(nextStep(state({ view: null, leaving }), true)).toEqual({ kind: 'wait' });
  });
});

describe('hasSettled', () => {
  it('needs no replica if no node can spare one', () => {
    const single = viewOf('n1 n2 n3 n4', { s1: 'n1 n2 n3' });
    expect(hasSettled(single, 'n4', false)).toBe(true);
    expect(hasSettled(viewOf('n1 n2 n3 n4', { s1: 'n1 n2 n3', s2: 'n1 n2 n3' }), 'n4', false)).toBe(false);
  });

  it('needs no replica while a node is lost', () => {
    expect(hasSettled(viewOf('n1 n2 n3 n4', { s1: 'n1 n2 n3?', s2: 'n1 n2 n3?' }), 'n4', true)).toBe(true);
    expect(hasSettled(THREE, 'n4', true)).toBe(false);
  });
});

describe('drawTransfer', () => {
  it('picks another voter if there is one', () => {
    const random = new SimRandom('transfers');
    const view = viewOf('n1 n2 n3', { s1: 'n1 n2 n3+', s2: 'n1 n2? n3?' });
    for (let i = 0; i < 10; i++) expect(drawTransfer(view, random)).toEqual({ shard: 's1', to: 'n2' });
    expect(drawTransfer(viewOf('n1', { s1: 'n1' }), random)).toBeNull();
    expect(drawTransfer(null, random)).toBeNull();
  });
});
