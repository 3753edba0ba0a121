/** The credentials for mutual TLS, and the checks of a peer's certificate that follow the TLS handshake. */
import { X509Certificate } from 'node:crypto';
import type { Socket } from 'node:net';
import { createSecureContext, type SecureContext, type SecureContextOptions, TLSSocket } from 'node:tls';
import type { NodeId } from '../core/index.ts';
import { NODE_NAME_SUFFIX, namesNode, parseCertificates, trustedUntilMs } from './certificates.ts';

/** PEM text. Both sides verify the other's certificate against `ca`. */
export interface TransportTls {
  readonly key: string;
  readonly cert: string;
  readonly ca: string;
}

/** Parsed credentials. A change replaces the whole object. */
export interface PeerTls {
  readonly options: SecureContextOptions;
  readonly secureContext: SecureContext;
  readonly authorities: readonly X509Certificate[];
}

export function parsePeerTls({ key, cert, ca }: TransportTls): PeerTls {
  const options = { key, cert, ca, minVersion: 'TLSv1.3' } as const;
  return { options, secureContext: createSecureContext(options), authorities: parseCertificates(ca) };
}

/** The certificate at the other end of an established connection. Without TLS, every check passes. */
export class PeerCertificate {
  readonly #context: { readonly tls: PeerTls | undefined };
  readonly #chain: X509Certificate[] = [];
  #verifiedWith: PeerTls | undefined;
  #trustedUntilMs = Number.POSITIVE_INFINITY;

  constructor(context: { readonly tls: PeerTls | undefined }, socket: Socket) {
    this.#context = context;
    let link = socket instanceof TLSSocket ? socket.getPeerCertificate(true) : undefined;
    while (link?.raw !== undefined) {
      this.#chain.push(new X509Certificate(link.raw));
      link = link.issuerCertificate === link ? undefined : link.issuerCertificate;
    }
  }

  /** False once the certificate has expired or its CA has left the bundle. */
  get isTrusted(): boolean {
    const { tls } = this.#context;
    if (tls !== this.#verifiedWith) this.#trustedUntilMs = trustedUntilMs(this.#chain, tls?.authorities ?? []);
    this.#verifiedWith = tls;
    // The system time, as in OpenSSL.
    return Date.now() < this.#trustedUntilMs;
  }

  /** Returns the reason why the peer may not act as `node`, or null. */
  check(node: NodeId): string | null {
    if (this.#context.tls === undefined) return null;
    // OpenSSL verifies nothing when it resumes a session.
    if (!this.isTrusted) return 'TLS: the certificate is no longer trusted';
    const leaf = this.#chain[0]!;
    // The sender chooses `node`, so quoting it would defeat the log's rate limit.
    return namesNode(leaf, node)
      ? null
      : `TLS: the certificate of ${leaf.subject} lacks the name <id>${NODE_NAME_SUFFIX} for the node id it claims`;
  }
}

/** Describes a failed TLS handshake without OpenSSL's source locations. Returns null for a network error. */
export function tlsProblem(socket: Socket, error: Error): string | null {
  if (!(socket instanceof TLSSocket)) return null;
  if (socket.authorizationError) return `TLS: certificate rejected: ${socket.authorizationError}`;
  return 'reason' in error ? `TLS: ${error.reason}` : null;
}
