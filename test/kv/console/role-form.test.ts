/** When the role editor asks about a grant for all keys. */
import { expect, it } from 'vitest';
import type { Grant } from '../../../src/kv/client/index.ts';
import { addedAccessToAll, formOf } from '../../../src/kv/console/access/role-form.ts';

const role = (...toAll: Grant['access'][]) =>
  formOf({
    name: 'r',
    grants: [{ prefix: 'app/', access: 'readwrite' }, ...toAll.map((access) => ({ prefix: '', access }))],
  });

it.each([
  ['a new role with prefixes', undefined, role(), null],
  ['a new role with an empty row', undefined, role('read'), 'read'],
  ['two added empty rows', role(), role('read', 'readwrite'), 'readwrite'],
  ['an unchanged grant for all keys', role('read'), role('read'), null],
  ['a raised one', role('read'), role('readwrite'), 'readwrite'],
  ['a lowered one', role('readwrite'), role('read'), null],
])('finds the access that is added by %s', (_, before, form, added) => {
  expect(addedAccessToAll(form, before)).toBe(added);
});
