/** The warning for a certificate that lacks an address at which clients reach the node. */
import { expect, it } from 'vitest';
import type { NodeConfig } from '../../../../src/kv/config/config.ts';
import { uncoveredAddresses } from '../../../../src/kv/config/tls/uncovered-addresses.ts';
import { credentialsOf, newAuthority } from '../../../support/certificates.ts';

const hosts = ['10.0.0.1', 'fd00::1', 'n1.example.com', '*.kv.example.com', 'db*.example.com'];
const { cert } = await credentialsOf(await newAuthority(), 'common-name', { hosts });
const peer = '192.0.2.1:7101';

function warningsFor(advertised: string, listen: { http?: string; redis?: string } = {}, tls?: object) {
  const addresses = { advertise: { http: advertised, peer }, listen: { http: advertised, peer, ...listen } };
  return uncoveredAddresses({ id: 'n1', ...addresses, tls: (tls ?? null) as NodeConfig['tls'] }, cert);
}

it.each(['10.0.0.1', '[fd00::1]', '[FD00:0::0001]', 'n1.example.com', 'N1.Example.com.', 'a.kv.example.com'])(
  'accepts %s, whatever the peer address',
  (host) => expect(warningsFor(`${host}:7001`)).toEqual([]),
);

it.each([
  '10.0.0.2',
  '[fd00::2]',
  'n1',
  'n2.example.com',
  'kv.example.com',
  'a.b.kv.example.com',
  'db1.example.com',
  'common-name',
])('warns about %s', (host) => {
  expect(warningsFor(`${host}:7001`)).toEqual([
    expect.stringContaining(`lacks ${host.replace(/[[\]]/g, '')}, the host of advertise.http`),
  ]);
});

it.each([
  ['all interfaces', { redis: '0.0.0.0:7201' }, 0],
  ['all IPv6 interfaces', { redis: '[::]:7201' }, 0],
  ['the interface of HTTP', { http: '10.9.9.9:7001', redis: '10.9.9.9:7201' }, 0],
  ['another address that the certificate has', { redis: '10.0.0.1:7201' }, 0],
  ['an address that the certificate lacks', { redis: '10.9.9.9:7201' }, 1],
])('checks a Redis listener on %s', (_, listen, count) => {
  expect(warningsFor('n1.example.com:7001', listen)).toEqual(
    Array(count).fill(expect.stringContaining('lacks 10.9.9.9, the host of listen.redis')),
  );
});

it("gives the certificate's names, and the fix that suits the certificate in use", () => {
  const [own] = warningsFor('[fd00::2]:7001');
  expect(own).toMatch(/names: IP Address:10\.0\.0\.1, .*DNS:n1\.example\.com, DNS:\*\.kv\.example\.com/);
  expect(own).toContain("'quorate certs create --nodes n1 --hosts fd00::2'");
  const [api] = warningsFor('n2.example.com:7001', {}, { api_cert_file: 'api.crt' });
  expect(api).toContain('put a certificate for n2.example.com in tls.api_cert_file');
});
