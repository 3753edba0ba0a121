/** Pins the commands of each released feature level. A node of that release stops on any other command in its log. */
import { expect, it } from 'vitest';
import { definitionOfTag } from '../../../../src/kv/storage/store/registry.ts';

/** Never add a command to a level that has been released. See docs/design/upgrades.md. */
const COMMANDS_BY_LEVEL = {
  1: `put delete expire page init mark forget begin_export freeze install fence thaw abort_import unfreeze release
    set_level incr touch attach acquire withdraw txn txn_begin txn_prepare txn_decide txn_resolve txn_finish txn_forget
    release_key trim restore_close restore_open restore_cancel fence_moves reassign batch`,
  2: '',
  3: 'txn_lock txn_commit',
  4: '',
};

it.each(Object.entries(COMMANDS_BY_LEVEL))('adds no command to the released feature level %s', (released, kinds) => {
  const definitions = Array.from({ length: 256 }, (_, tag) => definitionOfTag(tag) ?? []).flat();
  const ofLevel = definitions.filter(({ level = 1 }) => level === Number(released));
  expect(ofLevel.map(({ kind }) => kind)).toEqual(kinds.match(/\w+/g) ?? []);
});
