/** The files behind `quorate certs`. */
import { execFileSync, spawnSync } from 'node:child_process';
import { chmodSync, mkdtempSync, readdirSync, readFileSync, rmSync, statSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { beforeEach, expect, it } from 'vitest';
import { CertDirectory, ensureTokenFile, secureLocalCluster } from '../../../../src/kv/config/tls/cert-directory.ts';
import { parseCertificates } from '../../../../src/raft/index.ts';
import { needsPosix } from '../../../support/platform.ts';
import { temporaryDirectory } from '../../../support/temporary-directory.ts';

let root: string;
let certs: CertDirectory;
beforeEach(async () => {
  root = temporaryDirectory();
  certs = new CertDirectory(root);
  await certs.ensure(['n1'], { hosts: ['{id}.example', 'fd00::1'] });
});

const actions = async (...args: Parameters<CertDirectory['ensure']>) =>
  (await certs.ensure(...args)).map(({ action }) => action);

it('keeps what exists and adds nodes under the same CA', async () => {
  const state = () => {
    ensureTokenFile(join(root, 'root.token'));
    return ['ca.crt', 'n1.key', 'root.token'].map((file) => readFileSync(join(root, file)));
  };
  const before = state();
  expect(await actions(['n1', 'n2'], { hosts: ['FD00:0::1'] })).toEqual(['kept', 'created']);
  expect(state()).toEqual(before);
  expect(certs.nodes()).toEqual(['n1', 'n2']);
});

it('renews a certificate that lacks a host, expires soon or has lost its key, and keeps its hosts', async () => {
  expect(await actions(['n1'], { hosts: ['10.0.0.1'], days: 5 })).toEqual(['renewed']);
  expect(await actions(['n1'])).toEqual(['renewed']);
  rmSync(join(root, 'n1.key'));
  expect(await actions(['n1'])).toEqual(['renewed']);
  expect(await actions(['n1'], { hosts: ['n1.example', 'fd00::1', '10.0.0.1'] })).toEqual(['kept']);
});

it('makes secrets readable only by their owner', async (context) => {
  needsPosix(context, 'file modes');
  chmodSync(join(root, 'n1.key'), 0o644);
  await certs.ensure(['n1'], { renew: true });
  ensureTokenFile(join(root, 'root.token'));
  for (const file of ['ca.key', 'n1.key', 'root.token']) expect(statSync(join(root, file)).mode & 0o777).toBe(0o600);
});

it('needs the key of the CA only to issue', async () => {
  rmSync(join(root, 'ca.key'));
  expect(await actions(['n1'])).toEqual(['kept']);
  await expect(certs.ensure(['n2'])).rejects.toThrow(/cannot read \S+ca.key: ENOENT/);
});

it('drops an old CA only when no certificate depends on it', async () => {
  await certs.rotateAuthority();
  expect(() => certs.pruneAuthorities()).toThrow('an old CA issued the certificates of n1');
  await certs.ensure(['n1'], { renew: true });
  certs.pruneAuthorities();
  expect(parseCertificates(certs.bundle())).toHaveLength(1);
  expect(await actions(['n1'])).toEqual(['kept']);
});

it.for(['rsa:2048', 'ec -pkeyopt ec_paramgen_curve:P-384'])(
  "issues under openssl's CA: %s",
  { tags: 'slow' },
  async (key, { skip }) => {
    skip(spawnSync('openssl', ['version']).error !== undefined, 'needs openssl');
    const openssl = (args: string) => execFileSync('openssl', args.split(' '), { cwd: root, stdio: 'pipe' });
    openssl('verify -x509_strict -CAfile ca.crt n1.crt');
    const extensions = '-addext subjectKeyIdentifier=0102 -addext authorityKeyIdentifier=none';
    openssl(`req -x509 -newkey ${key} -nodes -keyout ca.key -out ca.crt -subj /O=Other/CN=CA -days 99 ${extensions}`);
    expect([...(await actions(['n1'])), ...(await actions(['n1']))]).toEqual(['renewed', 'kept']);
    openssl('verify -purpose sslclient -CAfile ca.crt n1.crt');
  },
);

it('does not create a CA when asked to renew in the wrong directory', async () => {
  const other = mkdtempSync(join(root, 'other-'));
  await expect(new CertDirectory(other).ensure(['n1'], { renew: true })).rejects.toThrow('has no CA');
  expect(readdirSync(other)).toEqual([]);
});

it("skips comments in a local cluster's token file", async () => {
  writeFileSync(join(root, 'root.token'), '# rotated\nsecret\n');
  expect((await secureLocalCluster(root, [])).access.token).toBe('secret');
});
