import { expect, it, vi } from 'vitest';
import type { AccessSnapshot } from '../../../../src/kv/api/admin/roles-and-tokens.ts';
import type { Access } from '../../../../src/kv/api/auth/access.ts';
import { sha256 } from '../../../../src/kv/tools/backup/archive/cipher.ts';
import { StorageError } from '../../../../src/kv/tools/backup/archive/target.ts';
import { remainingAccess } from '../../../../src/kv/tools/backup/restore-access.ts';
import { type SamplePoint, samplePoints } from './sample-points.ts';

const FIRST = { order: 0, cluster_id: 'a' };
const token = (name: string, roles = ['admin']) => ({
  hash: sha256(name),
  name,
  roles,
  created_ms: 0,
  expires_ms: null,
});
/** Has a token for each letter. */
const tokens = (names: string) => ({ access: { roles: [], tokens: [...names].map((name) => token(name)) } });
const TAKEOVER = { cluster: 'b', after: null, base: [] };

const remaining = async (access: AccessSnapshot, ...newer: SamplePoint[]) =>
  remainingAccess(await samplePoints([{ base: [], access }, ...newer]), FIRST, access);

it.each<[string, SamplePoint[], string, string?]>([
  ['no newer point', [], 'xy'],
  ['a rotation', [{}, tokens('yz'), {}], 'y'],
  ['the revocation of all', [tokens('')], ''],
  ['a revocation in a gap, without a base yet', [{ after: null, ...tokens('y') }], 'y'],
  ['a revocation after a newer base', [{ base: [] }, tokens('y'), {}], 'y'],
  ['a revocation after damage', [{ damage: 'corrupt' }, { damage: 'missing' }, tokens('y')], 'y'],
  ['a damaged revocation that a base repeats', [{ ...tokens('y'), damage: 'corrupt' }, { base: [] }], 'y'],
  ['a revocation before a corrupt point', [tokens('y'), { damage: 'corrupt' }, {}], 'y', 'is corrupt'],
  ['a missing point', [{ damage: 'missing' }, {}], 'xy', 'is missing'],
  ['a revocation before --no-access', [tokens('y'), { access: null, base: [] }], 'y', '--no-access'],
  ['a revocation in a restored cluster', [{ ...TAKEOVER, ...tokens('y') }], 'y'],
  [
    'the revocation of all there',
    [
      { ...TAKEOVER, ...tokens('xy') },
      { cluster: 'b', base: [], ...tokens('') },
    ],
    '',
  ],
  ['a revocation that a copy of the cluster lacks', [tokens('y'), { ...TAKEOVER, ...tokens('xy') }], 'y'],
  ['a takeover by an unrelated cluster', [tokens('y'), { ...TAKEOVER, ...tokens('z') }], 'y', 'cluster b'],
])('keeps only the valid tokens after %s', async (_, newer, expected, doubt = undefined) => {
  const { access, withdrawn, doubts } = await remaining(tokens('xy').access, ...newer);
  expect(access).toEqual(tokens(expected).access);
  expect(withdrawn.tokens).toMatchObject(Array(2 - expected.length).fill({ outcome: 'revoked' }));
  expect(doubts).toEqual(doubt ? [expect.stringContaining(doubt)] : []);
});

it.each([
  ['append', 'append', ['append']],
  ['append', 'readwrite', ['append']],
  ['readwrite', 'append', ['append']],
  ['append', 'read', []],
  ['read', 'append', []],
] as const)('restores a grant %s that later became %s as %j', async (before, after, expected) => {
  const snapshot = (...kinds: Access[]) => ({
    roles: [{ name: 'r', grants: kinds.map((access) => ({ prefix: '{a}', access })) }],
    tokens: [],
  });
  expect((await remaining(snapshot(before), { access: snapshot(after) })).access).toEqual(snapshot(...expected));
});

it('keeps the rights that the point and the newest state have in common', async () => {
  const read = (prefix: string) => ({ prefix, access: 'read' as const });
  const write = (prefix: string) => ({ prefix, access: 'readwrite' as const });
  const widened = { name: 'widened', grants: [read('a/')], limits: { watches: 1 } };
  const saved = {
    roles: [
      widened,
      { name: 'narrowed', grants: [write('a/'), write('b/1'), read('c/'), read('d/')] },
      { name: 'deleted', grants: [] },
    ],
    tokens: [token('x', ['widened', 'deleted']), { ...token('old'), expires_ms: 500 }],
  };
  const narrowed = {
    name: 'narrowed',
    grants: [write('a/1'), read('b/'), write('c/1'), write('e/')],
    limits: { watches: 2 },
  };
  const later = {
    roles: [{ name: 'widened', grants: [write(''), write('a/1')], limits: { watches: 5 } }, narrowed],
    tokens: [token('x', ['widened', 'admin']), token('new')],
  };
  expect(await remaining(saved, { access: later })).toMatchObject({
    access: {
      roles: [widened, { ...narrowed, grants: [write('a/1'), read('b/1'), read('c/1')] }],
      tokens: [token('x', ['widened'])],
    },
    withdrawn: { roles: [{ name: 'deleted' }], tokens: [{ name: 'old', outcome: 'expired' }] },
    narrowed: { roles: ['narrowed'], tokens: [{ name: 'x' }] },
    newer: [{ name: 'new' }],
  });
});

it('reads only the points after the newest base, and fails if the storage does', async () => {
  const points = await samplePoints([{ base: [], ...tokens('x') }, {}, {}, { base: [] }, {}]);
  const get = vi.spyOn(points.storage, 'get');
  await remainingAccess(points, FIRST, tokens('x').access);
  expect(get.mock.calls.filter(([name]) => name.startsWith('points/'))).toHaveLength(1);
  get.mockRejectedValue(new StorageError('unreachable'));
  await expect(remainingAccess(points, FIRST, tokens('x').access)).rejects.toThrow('unreachable');
});
