/** Reads and validates a node's TLS files. Every error is one line that names the setting and the file. */
import { createPrivateKey, type X509Certificate } from 'node:crypto';
import { readFile } from 'node:fs/promises';
import { createSecureContext } from 'node:tls';
import {
  NODE_NAME_SUFFIX,
  namesNode,
  parseCertificates,
  type TransportTls,
  trustedUntilMs,
} from '../../../raft/index.ts';
import type { TlsFiles } from '../config.ts';

/** Extended key usages (RFC 5280 section 4.2.1.12). */
export const KEY_USAGES = { serverAuth: '1.3.6.1.5.5.7.3.1', clientAuth: '1.3.6.1.5.5.7.3.2' } as const;

type Setting = keyof TlsFiles;

interface PemFile {
  /** The start of an error message. */
  readonly label: string;
  readonly text: string;
  /** The error code, if the file is unreadable. */
  readonly error?: string | undefined;
}
export type PemFiles = { readonly [Name in keyof TlsFiles]: PemFile };

export interface Credentials {
  readonly peer: TransportTls;
  readonly api: { readonly key: string; readonly cert: string };
  /** Wall times. That of `node` is earlier than its certificate says if an issuer expires first. */
  readonly expiresMs: { readonly node: number; readonly api: number };
}

/** Never rejects. */
export async function readPemFiles(paths: TlsFiles): Promise<PemFiles> {
  const files: Partial<Record<Setting, PemFile>> = {};
  for (const [setting, path] of Object.entries(paths) as [Setting, string][]) {
    const label = `tls.${setting}: ${path}`;
    files[setting] = await readFile(path, 'utf8').then(
      (text) => ({ label, text }),
      ({ code }: NodeJS.ErrnoException) => ({ label, text: '', error: code }),
    );
  }
  return files as PemFiles;
}

function reject({ label }: PemFile, problem: string): never {
  throw new Error(`${label} ${problem}`);
}

function parse<T>(file: PemFile, expected: string, parser: (text: string) => T): T {
  if (file.error !== undefined) reject(file, `cannot be read (${file.error})`);
  try {
    return parser(file.text);
  } catch {
    return reject(file, `is not ${expected} in PEM format`);
  }
}

function certificatesIn(file: PemFile): X509Certificate[] {
  const certificates = parse(file, 'a certificate', parseCertificates);
  return certificates.length > 0 ? certificates : reject(file, 'is not a certificate in PEM format');
}

/** Returns the chain, leaf first. */
function checkPair(cert: PemFile, key: PemFile, usages: readonly (keyof typeof KEY_USAGES)[]): X509Certificate[] {
  const chain = certificatesIn(cert);
  const leaf = chain[0]!;
  if (!leaf.checkPrivateKey(parse(key, 'an unencrypted private key', createPrivateKey))) {
    reject(key, `does not match the certificate in ${cert.label}`);
  }
  if (Date.parse(leaf.validTo) <= Date.now()) reject(cert, `expired on ${leaf.validTo}`);
  if (Date.parse(leaf.validFrom) > Date.now()) reject(cert, `is not valid before ${leaf.validFrom}`);
  // A certificate without the extension allows every usage.
  const missing = usages.find((usage) => leaf.keyUsage?.includes(KEY_USAGES[usage]) === false);
  if (missing !== undefined) reject(cert, `lacks the extended key usage ${missing}`);
  try {
    createSecureContext({ cert: cert.text, key: key.text });
  } catch (error) {
    reject(cert, `is unusable: ${(error as Error).message}`);
  }
  return chain;
}

/** Throws unless peers with the same CA bundle would accept the files as those of `node`. */
export function checkCredentials(node: string, files: PemFiles): Credentials {
  const { cert_file: cert, key_file: key, ca_file: ca } = files;
  const chain = checkPair(cert, key, ['serverAuth', 'clientAuth']);
  if (!namesNode(chain[0]!, node)) {
    reject(cert, `is not a certificate of node ${node}: it lacks the DNS name ${node}${NODE_NAME_SUFFIX}`);
  }
  const untilMs = trustedUntilMs(chain, certificatesIn(ca));
  if (untilMs === 0) reject(cert, `was not issued under a root CA in ${ca.label}`);
  if (untilMs <= Date.now()) reject(cert, 'was issued by a CA that has expired');
  const { api_cert_file: apiCert = cert, api_key_file: apiKey = key } = files;
  const [apiLeaf] = checkPair(apiCert, apiKey, ['serverAuth']);
  return {
    peer: { cert: cert.text, key: key.text, ca: ca.text },
    api: { cert: apiCert.text, key: apiKey.text },
    expiresMs: { node: untilMs, api: Date.parse(apiLeaf!.validTo) },
  };
}
