/**
 * Finds the addresses at which clients would reject a node's certificate. Peer addresses need no check, because peers
 * verify the node's ID instead of its address.
 */
import { X509Certificate } from 'node:crypto';
import { isIP } from 'node:net';
import { isWildcard, parseAddress } from '../../../raft/transport/address.ts';
import type { NodeConfig } from '../config.ts';

const hostOf = (address: string): string => parseAddress(address)!.host;

/** Follows the strictest clients, such as browsers and Go: they ignore the common name and wildcards like `n*`. */
function covers(certificate: X509Certificate, host: string): boolean {
  if (isIP(host) !== 0) return certificate.checkIP(host) !== undefined;
  return certificate.checkHost(host.replace(/\.$/, ''), { subject: 'never', partialWildcards: false }) !== undefined;
}

/** Returns a warning for each address for clients that the PEM certificate `cert` lacks. */
export function uncoveredAddresses(
  { id, listen, advertise, tls }: Pick<NodeConfig, 'id' | 'listen' | 'advertise' | 'tls'>,
  cert: string,
): string[] {
  const certificate = new X509Certificate(cert);
  const hosts = new Map([[hostOf(advertise.http), 'advertise.http']]);
  // The Redis listener advertises nothing. Unless it has a host of its own, clients reach it where they reach HTTP.
  const redis = hostOf(listen.redis ?? listen.http);
  if (!isWildcard(redis) && redis !== hostOf(listen.http) && !hosts.has(redis)) hosts.set(redis, 'listen.redis');
  return [...hosts]
    .filter(([host]) => !covers(certificate, host))
    .map(([host, setting]) => {
      const reissue =
        tls?.api_cert_file === undefined
          ? `run 'quorate certs create --nodes ${id} --hosts ${host}' where the CA is and copy the new files here`
          : `put a certificate for ${host} in tls.api_cert_file`;
      return (
        `the certificate lacks ${host}, the host of ${setting}, so clients that connect there will reject it; ` +
        `${reissue}, or set ${setting} to one of its names: ${certificate.subjectAltName ?? 'it has none'}`
      );
    });
}
