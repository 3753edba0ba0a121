/** Issues ECDSA P-256 certificates. The library is large, so load this module only where it is needed. */
import 'reflect-metadata';
import { createPrivateKey, KeyObject, randomBytes, subtle } from 'node:crypto';
import { isIP } from 'node:net';
import * as x509 from '@peculiar/x509';
import { KEY_USAGES } from './credentials.ts';

const ALGORITHM = { name: 'ECDSA', namedCurve: 'P-256', hash: 'SHA-256' };
/** Makes a new certificate valid on hosts whose clocks are behind. */
const BACKDATE_MS = 3_600_000;

/** PEM text. */
export interface KeyPair {
  readonly cert: string;
  readonly key: string;
}

/** The CA may come from another tool, with another type of key and another way to derive its key id. */
async function signerOf({ cert, key }: KeyPair) {
  const certificate = new x509.X509Certificate(cert);
  const algorithm = { ...certificate.publicKey.algorithm, hash: ALGORITHM.hash };
  const der = createPrivateKey(key).export({ type: 'pkcs8', format: 'der' });
  return {
    name: certificate.subjectName,
    keyId: certificate.getExtension(x509.SubjectKeyIdentifierExtension)?.keyId,
    algorithm,
    key: await subtle.importKey('pkcs8', der, algorithm, false, ['sign']),
  };
}

async function issue(ca: KeyPair | null, name: string, expiresMs: number, extensions: x509.Extension[]) {
  const keys = await subtle.generateKey(ALGORITHM, true, ['sign', 'verify']);
  const subject = [{ CN: [name] }];
  const signer = ca && (await signerOf(ca));
  const certificate = await x509.X509CertificateGenerator.create({
    subject,
    issuer: signer?.name ?? subject,
    notBefore: new Date(Date.now() - BACKDATE_MS),
    notAfter: new Date(expiresMs),
    publicKey: keys.publicKey,
    signingKey: signer?.key ?? keys.privateKey,
    signingAlgorithm: signer?.algorithm ?? ALGORITHM,
    extensions: [
      ...extensions,
      await x509.SubjectKeyIdentifierExtension.create(keys.publicKey),
      ...(signer?.keyId === undefined ? [] : [new x509.AuthorityKeyIdentifierExtension(signer.keyId)]),
    ],
  });
  const key = KeyObject.from(keys.privateKey).export({ type: 'pkcs8', format: 'pem' }).toString();
  return { cert: `${certificate.toString('pem')}\n`, key };
}

/** Creates a CA, which is a root unless `parent` is given. */
export function issueAuthority(expiresMs: number, parent: KeyPair | null = null): Promise<KeyPair> {
  // Issuers are looked up by name, so the CAs in a bundle need different ones.
  return issue(parent, `Quorate CA ${randomBytes(4).toString('hex')}`, expiresMs, [
    new x509.BasicConstraintsExtension(true, undefined, true),
    new x509.KeyUsagesExtension(x509.KeyUsageFlags.keyCertSign | x509.KeyUsageFlags.cRLSign, true),
  ]);
}

/** Creates a certificate for both ends of a connection. `hosts` are DNS names and IP addresses. */
export function issueCertificate(
  ca: KeyPair,
  name: string,
  hosts: readonly string[],
  expiresMs: number,
): Promise<KeyPair> {
  return issue(ca, name, expiresMs, [
    new x509.BasicConstraintsExtension(false, undefined, true),
    new x509.KeyUsagesExtension(x509.KeyUsageFlags.digitalSignature, true),
    new x509.ExtendedKeyUsageExtension(Object.values(KEY_USAGES)),
    new x509.SubjectAlternativeNameExtension(hosts.map((value) => ({ type: isIP(value) ? 'ip' : 'dns', value }))),
  ]);
}
