/** Determinism of the controller state machine under random commands. */

import { describe, expect, it } from 'vitest';
import { SeededRandom } from '../../../src/seeded-random.ts';
import { addDigests, type ControllerCommand, type ControllerResult } from '../../../src/shardctrl/index.ts';
import { expectSingleOwners, MemoryController } from '../support/memory-controller.ts';
import { RandomCommands } from '../support/random-commands.ts';

const SEEDS = 8;
const STEPS = 400;

/** Result kinds of commands that changed nothing. */
const WITHOUT_EFFECT = /^(nothing|refused|malformed|conflict|change_conflict|plan_impossible|unknown_.*)$/;
const KINDS = `balance balance_settings batch_aborted batch_done cancel_batch change_members change_settings
  drain_node give_up_members members_changed move plan_control plan_failed plan_finished prefer_leader publish
  register_node remove_node reshard shard_retired start_batch`;

/** Adds the command kinds that had an effect to `effective`. Returns the final state digest. */
async function run(seed: number, effective: Set<string>): Promise<string> {
  const random = new SeededRandom(seed);
  const steady = await MemoryController.cluster(random.int(3, 5), random.int(1, 3));
  let restarting = await steady.reopened();
  const commands = new RandomCommands(random, steady);
  let nowMs = 1_000;
  for (let step = 0; step < STEPS; step++) {
    const command = commands.next();
    nowMs += random.pick([0, 1, 1_000.5, 300_000]);
    // A new leader's clock may be behind.
    const timestampMs = nowMs - random.pick([0, 500]);
    if (random.chance(0.05)) restarting = await restarting.reopened();
    const context = (): string => `seed ${seed}, step ${step}: ${JSON.stringify(command).slice(0, 500)}`;
    const result = applied(steady, command, timestampMs, context);
    expect(applied(restarting, command, timestampMs, context), context()).toEqual(result);
    expect(restarting.machine.stateHash(), context()).toBe(steady.machine.stateHash());
    expectSingleOwners(steady.map);
    if (!WITHOUT_EFFECT.test(result.kind)) effective.add(command.kind);
  }
  expect(restarting.machine.map()).toEqual(steady.machine.map());
  expect(restarting.machine.history()).toEqual(steady.machine.history());
  expect((await restarting.reopened()).machine.stateHash()).toBe(steady.machine.stateHash());
  return steady.machine.stateHash();
}

function applied(
  at: MemoryController,
  command: ControllerCommand,
  timestampMs: number,
  context: () => string,
): ControllerResult {
  try {
    return at.apply(command, timestampMs);
  } catch (error) {
    throw new Error(context(), { cause: error });
  }
}

describe('a random controller log', () => {
  it('yields the same results and state across restarts and versions', async () => {
    const effective = new Set<string>();
    const digests: string[] = [];
    for (let seed = 1; seed <= SEEDS; seed++) digests.push(await run(seed, effective));
    // Unless the generator changed, a new value means that apply did, which after a release needs a new feature level.
    expect(digests.reduce(addDigests)).toBe('9aa277cb5e1e37c1cfa1a9738cee9691');
    // Every kind of command must have been exercised.
    expect([...effective].sort()).toEqual(KINDS.split(/\s+/));
  });
});
