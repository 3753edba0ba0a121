/** Tests which listeners check the Host header. */
import { expect, it } from 'vitest';
import { allowedHosts } from '../../../src/kv/node/listeners.ts';

it.each([
  ['a name that resolves to loopback', '127.0.1.1', 'kv', [], ['box', 'kv', 'n1']],
  ['IPv6 loopback behind a proxy', '::1', 'kv', ['proxy'], ['proxy', 'box', 'kv', 'n1']],
  ['a container published on loopback', '0.0.0.0', '127.0.0.1', [], ['box', '127.0.0.1', 'n1']],
  ['a network listener with a list', '10.0.0.1', 'kv', ['proxy'], ['proxy', 'box', 'kv', 'n1']],
  ['a network listener without a list', '10.0.0.1', 'kv', [], null],
  ['a wildcard', '127.0.0.1', 'kv', ['*'], null],
])('chooses the allowed hosts for %s', (_name, bound, advertised, configured, expected) => {
  const config = {
    tls: null,
    http: { allowedHosts: configured, unreadyDelayMs: 0 },
    listen: { http: 'box:7001', peer: 'box:7101' },
    advertise: { http: `${advertised}:7001`, peer: 'n1:7101' },
  };
  expect(allowedHosts(config, bound)).toEqual(expected);
  const tls = { cert_file: 'a', key_file: 'b', ca_file: 'c' };
  expect(allowedHosts({ ...config, tls }, bound)).toEqual(configured.length === 0 ? null : expected);
});
