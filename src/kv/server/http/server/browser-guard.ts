/**
 * Keeps web pages from using the API through a visitor's browser. Every request passes this check before it is routed.
 * It relies on headers that a page cannot forge, and that other clients do not send (`Origin`, `Sec-Fetch-*`) or derive
 * from the URL (`Host`).
 */
import type { IncomingHttpHeaders } from 'node:http';
import { isIP } from 'node:net';
import type { CorsPolicy } from './cors.ts';

/** Request destinations (Fetch standard, section 2.2.5) that run no code. Documents are sandboxed by the response. */
const PASSIVE_DESTINATIONS = new Set(['empty', 'document', 'iframe', 'image', 'audio', 'video', 'track', 'json']);
const HOST = /^(?:\[([^\]]+)\]|([^:]+?)\.?)(?::\d*)?$/;
const LOCALHOST = /(?:^|\.)localhost$/;

export class BrowserGuard {
  readonly #cors: CorsPolicy | null;
  readonly #hosts: ReadonlySet<string> | null;
  readonly #schemes: readonly string[];
  /** Saves parsing: nearly every request has the same `Host` as the one before. */
  #lastAllowedHost = '';

  /** @param hosts names allowed in `Host` besides IP addresses and `localhost`, or null to allow all */
  constructor(cors: CorsPolicy | null, hosts: readonly string[] | null, tls: boolean) {
    // A node without TLS may be behind a proxy that adds it, so both schemes count as its own origin. A node with TLS
    // must not trust an http:// page of its host, which anyone on the network path can forge.
    this.#schemes = tls ? ['https'] : ['http', 'https'];
    this.#cors = cors;
    this.#hosts = hosts && new Set(hosts.map((name) => name.toLowerCase().replace(/\.$/, '')));
  }

  /** Returns the reason to reject a request, or null. */
  check(headers: IncomingHttpHeaders, target: string): string | null {
    return this.#checkHost(headers) ?? this.#checkOrigin(headers) ?? checkDestination(headers, target);
  }

  /** Prevents DNS rebinding, by which a page points its own name at this node and so becomes same-origin. */
  #checkHost({ host }: IncomingHttpHeaders): string | null {
    if (this.#hosts === null || host === undefined || host === this.#lastAllowedHost) return null;
    const match = HOST.exec(host.toLowerCase());
    const name = match?.[1] ?? match?.[2] ?? '';
    if (isIP(name) === 0 && !LOCALHOST.test(name) && !this.#hosts.has(name)) {
      return `Host ${host} is not allowed; add the name to http.allowed_hosts`;
    }
    this.#lastAllowedHost = host;
    return null;
  }

  /** CORS alone is not enough: it hides the response from a foreign page, but a form or a simple POST is still sent. */
  #checkOrigin(headers: IncomingHttpHeaders): string | null {
    const { origin, host, 'sec-fetch-site': site } = headers;
    // Unlike a comparison with `Host`, this also holds behind a proxy that rewrites that header.
    if (site === 'same-origin') return null;
    if (origin === undefined) {
      const embedded = site !== undefined && site !== 'none' && headers['sec-fetch-dest'] !== 'document';
      return embedded ? 'a page of another origin must use CORS and be listed in cors.origins' : null;
    }
    // Browsers send `Sec-Fetch-*` only to HTTPS and loopback URLs.
    if (site === undefined && this.#schemes.some((scheme) => origin === `${scheme}://${host}`)) return null;
    return this.#cors?.allows(origin) ? null : `Origin ${origin} is not allowed; add it to cors.origins`;
  }
}

/** A script, worker or style sheet runs under the policy of the page that loads it, so no response header stops it. */
function checkDestination(headers: IncomingHttpHeaders, target: string): string | null {
  const destination = headers['sec-fetch-dest'];
  if (destination === undefined || PASSIVE_DESTINATIONS.has(String(destination))) return null;
  return target.startsWith('/v1/') ? `stored data cannot be loaded as ${destination}` : null;
}
