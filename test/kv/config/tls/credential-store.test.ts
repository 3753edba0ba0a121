/** Loading and reloading a node's TLS files. */
import { mkdtempSync, renameSync, symlinkSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { afterAll, beforeEach, expect, it, vi } from 'vitest';
import { CredentialStore } from '../../../../src/kv/config/tls/credential-store.ts';
import { issueAuthority } from '../../../../src/kv/config/tls/issue.ts';
import { credentialsOf, newAuthority } from '../../../support/certificates.ts';
import { needsPosix } from '../../../support/platform.ts';
import { temporaryDirectory } from '../../../support/temporary-directory.ts';

const root = temporaryDirectory(afterAll);
const path = (name: string): string => join(root, 'data', name);
const paths = { cert_file: path('cert'), key_file: path('key'), ca_file: path('ca') };

/** Replaces all files as Kubernetes does. */
function mount(files: object): void {
  const directory = mkdtempSync(join(root, 'version-'));
  for (const [name, text] of Object.entries(files)) if (text !== null) writeFileSync(join(directory, name), text);
  symlinkSync(directory, join(root, 'next'));
  renameSync(join(root, 'next'), join(root, 'data'));
}

beforeEach((context) => needsPosix(context, 'symbolic links'));

const ca = await newAuthority();
const [first, second] = [await credentialsOf(ca, 'n1'), await credentialsOf(ca, 'n1')];

it.each([
  ['a wrong key', { key: second.key }, /^tls.key_file: \S+ does not match the certificate/],
  ['a missing file', { key: null }, /^tls.key_file: \S+ cannot be read \(ENOENT\)$/],
  ['a certificate as key', { key: first.cert }, /^tls.key_file: \S+ is not an unencrypted private key/],
  ['an empty certificate', { cert: '' }, /^tls.cert_file: \S+ is not a certificate/],
  ['a cut-off bundle', { ca: ca.cert + ca.cert.slice(0, 200) }, /^tls.ca_file: \S+ is not a certificate/],
  ['another CA', { ca: (await newAuthority()).cert }, /^tls.cert_file: \S+ was not issued under a root CA/],
  ['a bundle without the root', await credentialsOf(await newAuthority(ca), 'n1'), /not issued under a root CA/],
  ["another node's files", await credentialsOf(ca, 'n2'), /lacks the DNS name n1.node.quorate.internal$/],
  ['an expired certificate', await credentialsOf(ca, 'n1', { validMs: -5_000 }), /^tls.cert_file: \S+ expired on/],
  ['an expired CA', await credentialsOf(await issueAuthority(Date.now() - 5_000), 'n1'), /CA that has expired$/],
])('reports %s once and keeps the old certificate', async (_, change, message) => {
  mount(first);
  const store = await CredentialStore.open('n1', paths);
  const event = vi.fn();
  mount({ ...first, ...change });
  await expect(CredentialStore.open('n1', paths)).rejects.toThrow(message);
  for (let i = 0; i < 4; i++) expect(await store.poll(event)).toBe(false);
  expect(event.mock.calls).toEqual([['error', expect.any(String), { reason: expect.stringMatching(message) }]]);
  expect([store.current.peer, store.failures]).toEqual([first, 1]);
  mount(second);
  expect([await store.poll(event), await store.poll(event), await store.poll(event)]).toEqual([false, true, false]);
  expect(store.current.peer).toEqual(second);
});

it('reports no error while the files are replaced one by one', async () => {
  mount(first);
  const store = await CredentialStore.open('n1', paths);
  writeFileSync(paths.cert_file, second.cert);
  await store.poll(vi.fn());
  writeFileSync(paths.key_file, second.key);
  for (let i = 0; i < 2; i++) await store.poll(vi.fn());
  expect([store.current.peer, store.failures]).toEqual([second, 0]);
});

it('accepts an API certificate of any CA, and reports the earliest expiry', async () => {
  const { cert, key } = await credentialsOf(await newAuthority(), 'web', { hosts: ['kv.example'], validMs: 600_000 });
  mount({ ...first, api: cert + key });
  const store = await CredentialStore.open('n1', { ...paths, api_cert_file: path('api'), api_key_file: path('api') });
  expect(store.current).toMatchObject({ peer: first, api: { cert: cert + key } });
  expect(store.expiresMs).toBeLessThanOrEqual(Date.now() + 600_000);
});
