import { expect, it } from 'vitest';
import type { StateEngines } from '../../../src/raft/index.ts';
import { GroupEngines } from '../../../src/raft/runtime/group-engines.ts';

it('deletes leftover engines at startup, but no other directory next to them', async () => {
  const removed: string[] = [];
  const engines: Partial<StateEngines> = {
    list: async () => ['g1-7', 'g2-8-fork', 'notes', 'terraform'],
    remove: async (name) => void removed.push(name),
  };
  await new GroupEngines(engines as StateEngines).recover(new Map());
  expect(removed).toEqual(['g1-7', 'g2-8-fork']);
});
