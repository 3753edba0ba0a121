/**
 * Compares a real engine with a map under random writes, snapshots and compactions. LevelDB's timing makes runs
 * unrepeatable. Set `ENGINE_SECONDS=600` for a longer run.
 */
import { randomBytes } from 'node:crypto';
import { expect, it } from 'vitest';
import { openLevelEngines } from '../../../../src/kv/storage/engine/index.ts';
import type { EngineOp, EngineRow, EngineSnapshot, StateEngine } from '../../../../src/raft/index.ts';
import { SeededRandom } from '../../../../src/seeded-random.ts';
import { temporaryDirectory } from '../../../support/temporary-directory.ts';

const SECONDS = Number(process.env['ENGINE_SECONDS'] ?? 5);
const KEYS = 300;
/** The largest size makes versions of one row straddle two tables. */
const SIZES = [10, 1_000, 20_000, 100_000];
/** Incompressible. */
const NOISE = randomBytes(100_000);
const ALL = { gte: Buffer.from('k'), lt: Buffer.from('l') };

/** The version that each row has. */
type Model = Map<string, number>;

const versionOf = (value: Buffer | undefined): number | undefined => value?.readUInt32LE(0);
const versions = (rows: readonly EngineRow[]) => rows.map(({ key, value }) => [key.toString(), versionOf(value)]);
const sorted = (model: Model) => [...model].sort(([a], [b]) => (a < b ? -1 : 1));

class Run {
  readonly #random = new SeededRandom(`${Date.now()}`);
  readonly #engine: StateEngine;
  readonly model: Model = new Map();
  readonly #views: { readonly snapshot: EngineSnapshot; readonly model: Model }[] = [];
  /** For each running lookup, the versions that its keys have had since it began. */
  readonly #allowed = new Set<Map<string, (number | undefined)[]>>();
  readonly #lookups: Promise<void>[] = [];
  #reclaiming: Promise<unknown> | null = null;
  #version = 0;

  constructor(engine: StateEngine) {
    this.#engine = engine;
  }

  #key(): string {
    return `k${this.#random.int(0, KEYS - 1)}`;
  }

  async #write(): Promise<void> {
    const ops: EngineOp[] = [];
    for (let i = this.#random.int(1, 8); i > 0; i--) {
      const key = this.#key();
      const value = this.#random.chance(0.25) ? null : Buffer.from(NOISE.subarray(0, this.#random.pick(SIZES)));
      value?.writeUInt32LE(++this.#version, 0);
      ops.push({ key: Buffer.from(key), value });
      if (value === null) this.model.delete(key);
      else this.model.set(key, this.#version);
      for (const allowed of this.#allowed) allowed.get(key)?.push(this.model.get(key));
    }
    await this.#engine.write(ops);
  }

  #lookUp(): void {
    const keys = Array.from({ length: 20 }, () => this.#key());
    const allowed = new Map(keys.map((key) => [key, [this.model.get(key)]]));
    this.#allowed.add(allowed);
    const found = this.#engine.getMany(keys.map((key) => Buffer.from(key)));
    this.#lookups.push(
      found.then((values) => {
        this.#allowed.delete(allowed);
        for (const [i, key] of keys.entries()) expect(allowed.get(key)).toContain(versionOf(values[i]));
      }),
    );
  }

  async #look(): Promise<void> {
    if (this.#views.length < 3) {
      this.#views.push({ snapshot: this.#engine.snapshot(), model: new Map(this.model) });
      return;
    }
    const { snapshot, model } = this.#random.pick(this.#views);
    expect(versions(await snapshot.range(ALL))).toEqual(sorted(model));
    if (this.#random.chance(0.5)) await this.#views.shift()!.snapshot.close();
  }

  async step(): Promise<void> {
    await this.#write();
    for (let i = 0; i < 5; i++) {
      const key = this.#key();
      expect([key, versionOf(this.#engine.get(Buffer.from(key)))]).toEqual([key, this.model.get(key)]);
    }
    if (this.#random.chance(0.1)) this.#lookUp();
    if (this.#random.chance(0.02)) await this.#look();
    if (this.#random.chance(0.01)) expect(versions(await this.#engine.range(ALL))).toEqual(sorted(this.model));
    if (this.#random.chance(0.005)) await this.#engine.flush();
    if (this.#random.chance(0.002)) {
      this.#reclaiming ??= this.#engine.reclaim(0).finally(() => {
        this.#reclaiming = null;
      });
    }
  }

  async end(): Promise<void> {
    for (const { snapshot } of this.#views) await snapshot.close();
    await Promise.all(this.#lookups);
    await this.#reclaiming;
    await this.#engine.close();
  }
}

it('matches the model under concurrent reads and compactions', { timeout: SECONDS * 1_000 + 60_000 }, async () => {
  const directory = temporaryDirectory();
  const engines = await openLevelEngines({ directory });
  const run = new Run(await engines.open('shard'));
  for (const untilMs = performance.now() + SECONDS * 1_000; performance.now() < untilMs;) await run.step();
  await run.end();
  const again = await engines.open('shard');
  expect(versions(await again.range(ALL))).toEqual(sorted(run.model));
  await again.close();
});
