/** A replica that does not respond builds no results and no votes, but must store what the leader stores. */
import { assert, expect, it, vi } from 'vitest';
import type { KvCommand } from '../../../../../src/kv/storage/store/index.ts';
import { LEVEL_6 } from '../../../../../src/shardctrl/index.ts';
import { EVERYTHING, idempotencyOf, part, put } from '../support/commands.ts';
import {
  commitOf,
  exists,
  get,
  incr,
  lockOf,
  MIB,
  prepareOf,
  shardWith,
  textOf,
  touch,
  txnOf,
  when,
} from '../support/transactions.ts';

async function replicas() {
  const [leader, follower] = [await shardWith(EVERYTHING, LEVEL_6), await shardWith(EVERYTHING, LEVEL_6)];
  const apply = follower.machine.apply.bind(follower.machine);
  vi.spyOn(follower.machine, 'apply').mockImplementation((entry) => apply(entry, false));
  const run = async (command: KvCommand) => {
    const results = [await leader.run(command), await follower.run(command)] as const;
    expect(follower.machine.stateHash()).toBe(leader.machine.stateHash());
    return results;
  };
  await run(put('large', 'v'.repeat(MIB)));
  await run(put('text', 'v'));
  return { leader, run };
}

const TRANSACTIONS = {
  'writes and reads': part([put('a', '1'), get('text'), incr('n')]),
  'an idempotency key': { ...part([put('a', '1'), get('text')]), idempotency: idempotencyOf('t', 1) },
  'a false comparison': when([exists('a')], [put('b', '1')], [put('c', '1'), get('text')]),
  'a refused write': part([put('a', '1'), incr('text')]),
  'too many values': part([put('a', '1'), ...Array(5).fill(get('large'))]),
};

it.for(Object.entries(TRANSACTIONS))('stores the same for a transaction with %s', async ([, txn]) => {
  for (const command of [txnOf(txn), commitOf([txn]), lockOf([txn]), prepareOf(txn)])
    await (await replicas()).run(command);
});

it('leaves out the results and the vote', async () => {
  const { run } = await replicas();
  const txn = TRANSACTIONS['writes and reads'];
  expect(await run(txnOf(txn))).toMatchObject([{ results: { length: 3 } }, { succeeded: true, results: [] }]);
  expect(await run(commitOf([txn]))).toMatchObject([
    { results: [{ results: { length: 3 } }] },
    { results: [{ results: [] }] },
  ]);
  const [voted, silent] = await run(lockOf([txn]));
  assert(voted.kind === 'verdicts' && silent.kind === 'verdicts');
  expect([voted.vote?.index, silent.vote]).toEqual([expect.any(Number), undefined]);
});

it('stores a branch whose records are too large to keep open', async () => {
  const { leader, run } = await replicas();
  await run(txnOf(part([put('a', '1'), touch('large', 1_000), put('z', '2')])));
  expect([textOf(leader, 'a'), textOf(leader, 'z')]).toEqual(['1', '2']);
});
