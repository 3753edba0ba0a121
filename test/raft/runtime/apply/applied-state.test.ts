/** Tests the write buffer between a state machine and its engine. */
import assert from 'node:assert/strict';
import * as fc from 'fast-check';
import { describe, expect, it } from 'vitest';
import { type ConfState, type EngineSnapshot, index, type StateEngine, term } from '../../../../src/raft/index.ts';
import { type AppliedMeta, AppliedState } from '../../../../src/raft/runtime/apply/applied-state.ts';
import { RowCache } from '../../../../src/raft/runtime/apply/row-cache.ts';
import { SeededRandom } from '../../../../src/seeded-random.ts';
import { SimClock, SimScheduler } from '../../../support/clock.ts';
import { SimEngines } from '../../../support/engine/sim-engine.ts';

const CONF: ConfState = {
  voters: [{ id: 1, node: 'n1' }],
  outgoing: [],
  learners: [],
  learnersNext: [],
  autoLeave: false,
};
const START: AppliedMeta = { index: index(0), term: term(0), conf: CONF };
const KEYS = ['a', 'b', 'c', 'd', 'e'];
const key = (name: string): Buffer => Buffer.concat([Buffer.of(1), Buffer.from(name)]);

type Model = ReadonlyMap<string, string>;

class Fixture {
  readonly scheduler = new SimScheduler();
  readonly random: SeededRandom;
  readonly engines: SimEngines;
  readonly failures: Error[] = [];
  /** Small, to force evictions. */
  readonly cache = new RowCache(600);

  constructor(seed: number) {
    this.random = new SeededRandom(seed);
    const clock = new SimClock(this.scheduler);
    this.engines = new SimEngines({ clock, delayMs: () => this.random.between(0, 5) });
  }

  async run<T>(promise: Promise<T>): Promise<T> {
    let settled = false;
    void promise.finally(() => {
      settled = true;
    });
    await this.scheduler.runWhile(() => !settled);
    return promise;
  }

  async open(): Promise<{ engine: StateEngine; state: AppliedState }> {
    const engine = await this.run(this.engines.open('g1-1'));
    const meta = AppliedState.readMeta(engine) ?? START;
    return { engine, state: new AppliedState(engine, meta, (error) => this.failures.push(error), this.cache) };
  }
}

function expectRows(state: AppliedState, model: Model): void {
  for (const name of KEYS) {
    assert.equal(state.peek(key(name))?.toString(), model.get(name));
    assert.equal(state.get(key(name))?.toString(), model.get(name));
  }
}

describe('AppliedState', () => {
  it('reads its own writes and recovers a prefix of whole rounds after a crash', { tags: 'slow' }, async () => {
    await fc.assert(
      fc.property(fc.integer(), async (seed) => {
        const fixture = new Fixture(seed);
        const { random } = fixture;
        let history: Model[] = [new Map()];
        let { state } = await fixture.open();
        for (let step = 0; step < 60; step++) {
          const model = new Map(history.at(-1));
          for (let op = random.int(0, 4); op > 0; op--) {
            const name = random.pick(KEYS);
            if (random.chance(0.3)) {
              state.delete(key(name));
              model.delete(name);
            } else {
              const value = `${step}-${op}`;
              state.put(key(name), Buffer.from(value));
              model.set(name, value);
            }
          }
          history.push(model);
          state.endRound({ index: index(history.length - 1), term: term(1), conf: CONF });
          expectRows(state, model);
          if (random.chance(0.1)) await fixture.run(state.engine.flush());
          if (random.chance(0.5)) await fixture.scheduler.runFor(random.between(0, 8));
          expectRows(state, model);
          if (!random.chance(0.1)) continue;
          fixture.engines.crash(random, random.pick(['power-cut', 'kill']));
          ({ state } = await fixture.open());
          history = history.slice(0, state.written.index + 1);
          expectRows(state, history.at(-1)!);
        }
        expect(fixture.failures).toEqual([]);
      }),
      { seed: 31, numRuns: 60 },
    );
  });

  it('takes each view at the round that requested it', { tags: 'slow' }, async () => {
    await fc.assert(
      fc.property(fc.integer(), async (seed) => {
        const fixture = new Fixture(seed);
        const { random } = fixture;
        const { state } = await fixture.open();
        const model = new Map<string, string>();
        const due: { readonly at: number; readonly rows: Model }[] = [];
        const taken: { readonly at: number; readonly snapshot: EngineSnapshot }[] = [];
        for (let at = 1; at <= 60; at++) {
          for (let op = random.int(0, 3); op > 0; op--) {
            const name = random.pick(KEYS);
            state.put(key(name), Buffer.from(`${at}-${op}`));
            model.set(name, `${at}-${op}`);
          }
          for (let views = random.pick([0, 0, 0, 1, 2]); views > 0; views--) {
            state.view((snapshot) => taken.push({ at, snapshot: snapshot! }));
            due.push({ at, rows: new Map(model) });
          }
          expect(state.viewRequested).toBe(due.at(-1)?.at === at);
          state.endRound({ index: index(at), term: term(1), conf: CONF });
          expect(state.viewRequested).toBe(false);
          expectRows(state, model);
          if (random.chance(0.4)) await fixture.scheduler.runFor(random.between(0, 8));
        }
        await fixture.run(state.settled(index(60)));
        expect(taken.map(({ at }) => at)).toEqual(due.map(({ at }) => at));
        for (const [i, { snapshot }] of taken.entries()) {
          const rows = await fixture.run(snapshot.range({ gte: Buffer.of(1), lt: Buffer.of(2) }));
          const found = new Map(rows.map((row) => [row.key.toString('latin1', 1), row.value.toString()]));
          expect(found).toEqual(due[i]!.rows);
          expect((await fixture.run(AppliedState.readMetaOf(snapshot)))!.index).toBe(due[i]!.at);
          await snapshot.close();
        }
      }),
      { seed: 8, numRuns: 60 },
    );
  });

  it('cancels pending views when frozen', async () => {
    const fixture = new Fixture(6);
    const { state } = await fixture.open();
    const views: unknown[] = [];
    const round = (i: number): void => {
      state.put(key('a'), Buffer.from(String(i)));
      state.view((snapshot) => views.push(snapshot));
      state.endRound({ index: index(i), term: term(1), conf: CONF });
    };
    round(1);
    round(2);
    // This round never ends.
    state.view((snapshot) => views.push(snapshot));
    state.freeze();
    await fixture.scheduler.runFor(100);
    expect(views).toEqual([null, null, null]);
    expect(fixture.engines.openSnapshots('g1-1')).toBe(0);
  });

  it('settles when everything up to the index can be read through the engine', async () => {
    const fixture = new Fixture(1);
    const { engine, state } = await fixture.open();
    const settled: number[] = [];
    for (let i = 1; i <= 20; i++) {
      state.put(key('a'), Buffer.from(`${i}`));
      state.endRound({ index: index(i), term: term(1), conf: CONF });
      void state.settled(index(i)).then(() => {
        expect(Number(engine.get(key('a'))!.toString())).toBeGreaterThanOrEqual(i);
        settled.push(i);
      });
      await fixture.scheduler.runFor(1);
    }
    await fixture.run(state.settled(index(20)));
    expect(settled).toEqual(Array.from({ length: 20 }, (_, i) => i + 1));
    expect(state.written.index).toBe(20);
  });

  it('saturates under a large backlog and signals when it has drained', async () => {
    const fixture = new Fixture(2);
    const { state } = await fixture.open();
    const round = (i: number): void => {
      state.put(key(`big${i}`), Buffer.alloc(4 * 1024 * 1024));
      state.endRound({ index: index(i), term: term(1), conf: CONF });
    };
    let i = 0;
    while (!state.saturated) round(++i);
    expect(i).toBeLessThan(8);
    let drained = false;
    state.onDrained(() => {
      drained = true;
    });
    await fixture.scheduler.runWhile(() => !drained);
    expect(drained).toBe(true);
    expect(state.saturated).toBe(false);
  });

  it('saturates early while the engine delays writes', async () => {
    const { state } = await new Fixture(2).open();
    state.put(key('big'), Buffer.alloc(1024 * 1024));
    expect(state.saturated).toBe(false);
    Object.assign(state.engine, { delaysWrites: true });
    expect(state.saturated).toBe(true);
  });

  it('reports a failed write unless it is closed', async () => {
    const fixture = new Fixture(3);
    const { state } = await fixture.open();
    fixture.engines.failWrites('g1-1', new Error('EIO'));
    state.put(key('a'), Buffer.from('1'));
    state.endRound({ index: index(1), term: term(1), conf: CONF });
    await fixture.scheduler.runFor(100);
    expect(fixture.failures.map(({ message }) => message)).toEqual(['EIO']);
    const other = new Fixture(4);
    const second = await other.open();
    other.engines.failWrites('g1-1', new Error('EIO'));
    second.state.put(key('a'), Buffer.from('1'));
    second.state.endRound({ index: index(1), term: term(1), conf: CONF });
    await other.run(second.state.close());
    expect(other.failures).toEqual([]);
  });

  it('rejects keys outside the range of the state machine', async () => {
    const fixture = new Fixture(5);
    const { state } = await fixture.open();
    for (const bad of [Buffer.of(0x00, 1), Buffer.of(0xff), Buffer.alloc(0)]) {
      expect(() => state.put(bad, Buffer.from('x'))).toThrow(/invariant/);
    }
  });
});
