/** Reads node identities and validity from X.509 certificates. */
import { X509Certificate } from 'node:crypto';
import type { NodeId } from '../core/index.ts';
import { nodeOfWorker } from './worker-id.ts';

/** No host has a name in this domain, so a CA never issues one for a web server or a client by accident. */
export const NODE_NAME_SUFFIX = '.node.quorate.internal';

/** Returns the certificates in PEM text, in order. Throws if one is malformed or cut off. */
export function parseCertificates(pem: string): X509Certificate[] {
  const blocks = pem.match(/-----BEGIN CERTIFICATE-----[^-]*(?:-----END CERTIFICATE-----)?/g) ?? [];
  return blocks.map((block) => new X509Certificate(block));
}

/** Returns the DNS names and IP addresses among the subject alternative names. */
export function alternativeNames({ subjectAltName = '' }: X509Certificate): string[] {
  // Node.js escapes commas within a name.
  return subjectAltName.split(', ').flatMap((name) => /^(?:DNS|IP Address):(.+)$/.exec(name)?.[1] ?? []);
}

/** True if the holder may act as `node`. A node's certificate covers its workers. Wildcards and the common name do not count. */
export const namesNode = (certificate: X509Certificate, node: NodeId): boolean =>
  !node.includes('*') && alternativeNames(certificate).includes(nodeOfWorker(node) + NODE_NAME_SUFFIX);

export const isIssuedBy = (certificate: X509Certificate, issuer: X509Certificate): boolean =>
  certificate.checkIssued(issuer) && certificate.verify(issuer.publicKey);

/**
 * Returns the wall time until which a chain, leaf first, leads to a root among `authorities`, or 0 if it does not.
 * This supplements OpenSSL's verification, which is available only during a handshake.
 */
export function trustedUntilMs(chain: readonly X509Certificate[], authorities: readonly X509Certificate[]): number {
  const [certificate, ...rest] = chain;
  if (certificate === undefined) return 0;
  const paths = authorities
    .filter((authority) => isIssuedBy(certificate, authority))
    .map((authority) => {
      const others = authorities.filter((other) => other !== authority);
      return authority.checkIssued(authority) ? Date.parse(authority.validTo) : trustedUntilMs([authority], others);
    });
  if (rest[0]?.ca && isIssuedBy(certificate, rest[0])) paths.push(trustedUntilMs(rest, authorities));
  return Math.min(Date.parse(certificate.validTo), Math.max(0, ...paths));
}
