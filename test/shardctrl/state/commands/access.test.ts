/** The controller's storage of roles and tokens. */
import { hash } from 'node:crypto';
import { expect, it } from 'vitest';
import {
  LEVEL_6,
  MAX_ACCESS_BYTES,
  MAX_FORMER_TOKEN_BYTES,
  type StoredRole,
  type StoredToken,
} from '../../../../src/shardctrl/index.ts';
import { hasRevocation, type RevocationRow, withRevocation } from '../../../../src/shardctrl/state/revocations.ts';
import { MemoryController } from '../../support/memory-controller.ts';

const role = (name: string, prefix = name): StoredRole => ({ name, grants: [{ prefix, access: 'read' }] });
const token = (digit: string, roles: string[], expiresMs: number | null = null): StoredToken => ({
  hash: digit.repeat(64),
  name: digit,
  roles,
  created_ms: 0,
  expires_ms: expiresMs,
});

async function start() {
  const controller = await MemoryController.cluster(3, 2);
  const put = (roles: StoredRole[], tokens: StoredToken[] = []) =>
    controller.apply({ kind: 'put_access', roles, tokens }).kind;
  return { controller, put };
}

it('has the same table and version after a restart', async () => {
  const { controller, put } = await start();
  const empty = controller.machine.access().version;
  put([role('b'), role('constructor'), role('a')], [token('f', ['a']), token('1', ['admin']), token('2', ['b'])]);
  controller.apply({ kind: 'revoke_token', id: '2'.repeat(16) });
  expect(controller.machine.access().version).not.toBe(empty);
  expect((await controller.reopened()).machine.access()).toEqual(controller.machine.access());
});

it('stores nothing of a command that redefines a built-in role or names an unknown one', async () => {
  const { controller, put } = await start();
  expect(put([role('a'), role('monitor')])).toBe('nothing');
  expect(put([role('a')], [token('1', ['a']), token('2', ['b'])])).toBe('unknown_role');
  expect(controller.machine.access()).toMatchObject({ roles: [], tokens: [] });
});

it('does not give a recreated role to the tokens of the deleted one, and drops expired tokens', async () => {
  const { controller, put } = await start();
  put([role('a')], [token('1', ['a', 'monitor']), token('2', ['a'], 1)]);
  controller.apply({ kind: 'delete_role', name: 'a' });
  put([role('a')]);
  expect(controller.machine.access().tokens).toEqual([token('1', ['monitor'])]);
});

it('bounds the total size, counting replaced and deleted rows correctly', async () => {
  const { controller, put } = await start();
  const putHalf = (name: string) => put([role(name, 'x'.repeat(MAX_ACCESS_BYTES / 2))]);
  expect(['a', 'a', 'b'].map(putHalf)).toEqual(['ok', 'ok', 'nothing']);
  controller.apply({ kind: 'delete_role', name: 'a' });
  expect(putHalf('b')).toBe('ok');
});

it('remembers a revocation across a restart', async () => {
  const { controller, put } = await start();
  put([], [token('1', [])]);
  controller.apply({ kind: 'revoke_token', id: '1'.repeat(16) });
  const tokens = [token('1', []), token('2', [])];
  const command = { kind: 'import_access', roles: [], tokens, keepUsedRoles: false, dryRun: false } as const;
  expect((await controller.reopened()).apply(command)).toMatchObject({ tokens: ['revoked', 'added'] });
});

it('forgets none of a million revocations, and takes few other tokens for revoked', () => {
  const ids = (seed: string, length: number) =>
    Array.from({ length }, (_, i) => `abc${hash('sha256', seed + i).slice(0, 13)}`);
  // One of the 4,096 rows gets this share of them.
  const revoked = ids('revoked', 245);
  const row = revoked.reduce<RevocationRow | undefined>(withRevocation, undefined);
  expect(revoked.every((id) => hasRevocation(row, id))).toBe(true);
  expect(ids('valid', 4_000).filter((id) => hasRevocation(row, id)).length).toBeLessThan(4_000 / 30);
  expect(row!.bits.length).toBeLessThanOrEqual(512);
});

it('keeps the roles of the newest removed tokens, from feature level 6 on', async () => {
  const { controller, put } = await start();
  const revoke = (digit: string) =>
    controller.apply({ kind: 'revoke_token', id: digit.repeat(16) }, ++controller.nowMs);
  const kept = () => controller.machine.access().formerTokens!.map(({ id }) => id[0]);
  put([role('a')], [token('1', ['a'])]);
  revoke('1');
  expect(kept()).toEqual([]);
  const incarnations = controller.map.nodes.map(({ incarnation }) => incarnation);
  controller.apply({ kind: 'raise_level', level: LEVEL_6, incarnations });
  controller.apply({ kind: 'activate_level', level: LEVEL_6 });
  // The roles of each token take two fifths of the limit.
  for (const digit of ['4', '2', '3']) {
    put([], [token(digit, Array(Math.floor(MAX_FORMER_TOKEN_BYTES / 10)).fill('a'))]);
    revoke(digit);
  }
  expect(kept()).toEqual(['2', '3']);
  expect((await controller.reopened()).machine.access()).toEqual(controller.machine.access());
});
