/** The protection of held locks where the state machine alone decides it. */
import { assert, expect, it } from 'vitest';
import { LEVEL_3, LEVEL_4 } from '../../../../../src/shardctrl/index.ts';
import { del, EVERYTHING, part } from '../support/commands.ts';
import { Machine } from '../support/machine.ts';

const LEASE = 'a'.repeat(32);

async function shardWithLock(level: number): Promise<Machine> {
  const shard = await Machine.create();
  await shard.run({ kind: 'set_level', level });
  await shard.run({ kind: 'init', slots: EVERYTHING });
  await shard.run({ ...del('l'), kind: 'acquire', lease: LEASE, holder: '', sequence: 0, keepsPlace: false, ttlMs: 1 });
  return shard;
}

it('applies a committed write to a lock if the feature level has risen since the vote', async () => {
  const shard = await shardWithLock(LEVEL_3);
  const id = { home: 2, index: 1 };
  const vote = await shard.run({ kind: 'txn_prepare', id, part: part([del('l')]) });
  assert(vote.kind === 'voted');
  await shard.run({ kind: 'set_level', level: LEVEL_4 });
  const commit = { prepareIndex: vote.index, succeeded: true, revision: vote.revision + 1 };
  await shard.run({ kind: 'txn_finish', id, commit });
  expect(shard.machine.lookup(Buffer.from('l')).kind).toBe('missing');
});

it('releases a lock whose lease has no record, as after the recovery from a lost majority', async () => {
  const shard = await shardWithLock(LEVEL_4);
  expect(await shard.run(del('l'))).toMatchObject({ kind: 'refused', error: { code: 'lock_held' } });
  const release = { ...del('l'), kind: 'release_key', lease: LEASE, isLock: true } as const;
  expect(await shard.run(release)).toMatchObject({ kind: 'deleted' });
});
