import { describe, expect, it } from 'vitest';
import type { ControllerCommand, ControllerResult } from '../../src/shardctrl/index.js';
import { SimRandom } from '../support/random.js';
import { expectWhole, MemoryController } from './memory-controller.js';
import { RandomCommands } from './random-commands.js';

const SEEDS = 8;
const STEPS = 400;

/** Answers to commands that change nothing. */
const WITHOUT_EFFECT = /^(nothing|refused|malformed|conflict|change_conflict|plan_impossible|unknown_.*)$/;
const KINDS = `balance balance_settings batch_aborted batch_done cancel_batch change_members change_settings drain_node give_up_members
  members_changed move plan_control plan_failed plan_finished prefer_leader publish register_node remove_node reshard shard_retired start_batch`;

/** Adds the kinds of commands that have had an effect. */
async function run(seed: number, effective: Set<string>): Promise<void> {
  const random = new SimRandom(seed);
  const steady = await MemoryController.cluster(random.int(3, 5), random.int(1, 3));
  let restless = await steady.reopened();
  const commands = new RandomCommands(random, steady);
  let nowMs = 1_000;
  for (let step = 0; step < STEPS; step++) {
    const command = commands.next();
    nowMs += random.pick([0, 1, 1_000.5, 300_000]);
    // A new leader's clock may be behind.
    const stampMs = nowMs - random.pick([0, 500]);
    if (random.chance(0.05)) restless = await restless.reopened();
    const told = (): string => `seed ${seed}, step ${step}: ${JSON.stringify(command).slice(0, 500)}`;
    const answer = applied(steady, command, stampMs, told);
    expect(applied(restless, command, stampMs, told), told()).toEqual(answer);
    expect(restless.machine.stateHash(), told()).toBe(steady.machine.stateHash());
    expectWhole(steady.map);
    if (!WITHOUT_EFFECT.test(answer.kind)) effective.add(command.kind);
  }
  expect(restless.machine.map()).toEqual(steady.machine.map());
  expect(restless.machine.history()).toEqual(steady.machine.history());
  expect((await restless.reopened()).machine.stateHash()).toBe(steady.machine.stateHash());
}

function applied(
  at: MemoryController,
  command: ControllerCommand,
  stampMs: number,
  told: () => string,
): ControllerResult {
  try {
    return at.apply(command, stampMs);
  } catch (error) {
    throw new Error(told(), { cause: error });
  }
}

describe("the controller's log", () => {
  it('gives the same answers and the same state (F30) to a replica that starts anew now and then, whatever it holds', async () => {
    const effective = new Set<string>();
    for (let seed = 1; seed <= SEEDS; seed++) await run(seed, effective);
    // It says something only of these.
    expect([...effective].sort()).toEqual(KINDS.split(/\s+/));
  });
});
