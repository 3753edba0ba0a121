/** Provides the CAs that a Node.js client trusts, and follows their replacement. */
import { createSecureContext, type SecureContext } from 'node:tls';
import { toBuffer } from '../arguments.ts';
import type { QuorateClientOptions } from '../types.ts';

/** False for a file that is empty, or is being written. */
const isWholePem = (pem: string): boolean => pem.lastIndexOf('-----END') > pem.lastIndexOf('-----BEGIN');

/**
 * Returns a function to call for each new connection. It returns undefined for the public CAs. If `ca` is a function
 * that later fails, as while its file is replaced, the previous CAs stay in use.
 * @throws if the first CAs cannot be read
 */
export function followTrust(ca: QuorateClientOptions['ca']): () => SecureContext | undefined {
  if (ca === undefined) return () => undefined;
  const read = (): string => toBuffer(typeof ca === 'function' ? ca() : ca).toString();
  let pem = read();
  if (!pem.includes('CERTIFICATE-----')) throw new RangeError('ca: must be the contents of a PEM certificate file');
  let context = createSecureContext({ ca: pem });
  return () => {
    try {
      const latest = read();
      if (latest !== pem && isWholePem(latest)) [pem, context] = [latest, createSecureContext({ ca: latest })];
    } catch {
      // The next connection tries again.
    }
    return context;
  };
}
