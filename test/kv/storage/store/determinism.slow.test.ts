/** Property tests for replica determinism, digests and moves between two shards. */
import * as fc from 'fast-check';
import { describe, expect, it } from 'vitest';
import { encodeCommand, type KvCommand } from '../../../../src/kv/storage/store/index.ts';
import { slotOfKey } from '../../../../src/shardctrl/index.ts';
import { EVERYTHING, idempotencyOf, put } from './support/commands.ts';
import { Machine } from './support/machine.ts';
import { exportAll, importPages } from './support/moves.ts';
import { KEYS, type Step, step, TwoShards } from './support/two-shards.ts';

async function play(steps: readonly Step[]): Promise<{ moves: number; installs: number }> {
  const world = new TwoShards();
  await world.start();
  let installs = 0;
  for (const one of steps) {
    const before = world.phase;
    switch (one.kind) {
      case 'put':
      case 'delete':
        await world.write(one);
        break;
      case 'wait':
        world.nowMs += one.ms;
        break;
      case 'expire':
        for (const shard of [0, 1]) {
          const due = await world.shards[shard]!.machine.nextExpireCommand(world.nowMs, 2);
          if (due !== null) await world.run(shard, due);
        }
        break;
      case 'move':
        await world.drive(one.at);
    }
    if (before === 'running' && world.phase === 'published') installs++;
    world.check();
  }
  return { moves: world.move, installs };
}

describe('two shards with migration steps in random order', () => {
  it('keep one owner per slot, exactly-once writes and increasing revisions', async () => {
    let installs = 0;
    let moves = 0;
    await fc.assert(
      fc.property(fc.array(step, { minLength: 40, maxLength: 160, size: 'max' }), async (steps) => {
        const played = await play(steps);
        installs += played.installs;
        moves += played.moves;
      }),
      { seed: 42, numRuns: 25 },
    );
    // The property is vacuous unless moves complete.
    expect(installs).toBeGreaterThan(30);
    expect(moves).toBeGreaterThan(40);
  });
});

/** Random commands for one shard, including migration steps. */
async function history(steps: readonly Step[]): Promise<{ readonly command: KvCommand; readonly nowMs: number }[]> {
  const world = new TwoShards();
  await world.start();
  const log: { command: KvCommand; nowMs: number }[] = [];
  const inner = world.run.bind(world);
  world.run = (shard, command) => {
    if (shard === 0) log.push({ command, nowMs: world.nowMs });
    return inner(shard, command);
  };
  log.push({ command: { kind: 'init', slots: EVERYTHING }, nowMs: world.nowMs });
  for (const one of steps) {
    if (one.kind === 'put' || one.kind === 'delete') await world.write(one);
    else if (one.kind === 'wait') world.nowMs += one.ms;
    else if (one.kind === 'move') await world.drive(one.at);
  }
  return log;
}

describe('replicas', () => {
  it('have equal state regardless of apply rounds and restarts', async () => {
    await fc.assert(
      fc.property(
        fc.array(step, { minLength: 20, maxLength: 80, size: 'max' }),
        fc.array(fc.integer({ min: 1, max: 7 }), { minLength: 5, maxLength: 5 }),
        async (steps, rounds) => {
          const log = await history(steps);
          const [one, other] = [await Machine.create(), await Machine.create()];
          for (const { command, nowMs } of log) {
            one.nowMs = nowMs;
            await one.run(command);
          }
          let left = rounds[0]!;
          for (const [at, { command, nowMs }] of log.entries()) {
            other.nowMs = nowMs;
            await other.prepare(encodeCommand(command, nowMs));
            other.apply(command);
            if (--left > 0) continue;
            await other.endRound();
            left = rounds[at % rounds.length]!;
            if (left === 7) await other.reopen();
          }
          await other.endRound();
          expect(other.machine.stateHash()).toBe(one.machine.stateHash());
          expect(await other.dump()).toEqual(await one.dump());
          await one.reopen();
          expect(one.machine.stateHash()).toBe(other.machine.stateHash());
        },
      ),
      { seed: 30, numRuns: 25 },
    );
  });

  it('have different state hashes if their state differs', async () => {
    const hashes = new Set<string>();
    const variants: KvCommand[][] = [
      [put('a', '1')],
      [put('a', '2')],
      [put('a', '1', { ttlMs: 5 })],
      [put('a', '1', { contentType: 'text/plain' })],
      [put('a', '1', { idempotency: idempotencyOf('t', 1) })],
      [put('b', '1')],
      [put('a', '1'), { kind: 'begin_export', move: 1, slots: EVERYTHING }],
      [put('a', '1'), { kind: 'begin_export', move: 2, slots: EVERYTHING }],
      [{ kind: 'begin_export', move: 1, slots: EVERYTHING }, put('a', '1')],
      [put('a', '1'), { kind: 'unfreeze', move: 1, slots: EVERYTHING }],
    ];
    for (const commands of variants) {
      const shard = await Machine.create();
      await shard.run({ kind: 'init', slots: EVERYTHING });
      for (const command of commands) await shard.run(command);
      hashes.add(shard.machine.stateHash());
    }
    expect(hashes.size).toBe(variants.length);
  });
});

describe('the digest', () => {
  it('depends only on contents and adds up over disjoint slots', async () => {
    await fc.assert(
      fc.property(fc.array(step, { minLength: 5, maxLength: 60, size: 'max' }), async (steps) => {
        const world = new TwoShards();
        await world.start();
        for (const one of steps) {
          if (one.kind === 'put' || one.kind === 'delete') await world.write(one);
          if (one.kind === 'wait') world.nowMs += one.ms;
        }
        const { machine } = world.shards[0]!;
        await world.run(0, { kind: 'begin_export', move: 9, slots: EVERYTHING });
        await world.run(0, { kind: 'freeze', move: 9, round: 1, slots: EVERYTHING });
        const records = (await exportAll(world.shards[0]!, EVERYTHING)).flat();
        await importPages(world.shards[1]!, 9, EVERYTHING, [records]);
        expect(world.shards[1]!.machine.slotTotals(EVERYTHING)).toEqual(machine.slotTotals(EVERYTHING));
        const parts = KEYS.map((key) => slotOfKey(Buffer.from(key)));
        const total = [...new Set(parts)]
          .map((slot) => BigInt(`0x${machine.slotTotals([[slot, slot]]).digest}`))
          .reduce((sum, part) => (sum + part) % 2n ** 128n, 0n);
        expect(total.toString(16).padStart(32, '0')).toBe(machine.slotTotals(EVERYTHING).digest);
      }),
      { seed: 5, numRuns: 25 },
    );
  });
});
