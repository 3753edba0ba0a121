/** Parses network addresses. Has no imports, so that validation code can use it without loading the transport. */

export interface HostPort {
  readonly host: string;
  readonly port: number;
}

const ADDRESS = /^(?:\[([0-9A-Fa-f:.]+)\]|([^\s:[\]/]+)):([0-9]{1,5})$/;

/** Parses `host:port`, with an IPv6 host in brackets. Returns null if it is malformed or the port is out of range. */
export function parseAddress(address: string): HostPort | null {
  const match = ADDRESS.exec(address);
  const port = Number(match?.[3]);
  if (match === null || port < 1 || port > 65_535) return null;
  return { host: (match[1] ?? match[2])!, port };
}

export const isLoopback = (host: string): boolean =>
  /^(?:localhost|[0:]+:0*1|(?:::ffff:)?127(?:\.\d+){3})$/i.test(host);

/** True for a host that stands for all interfaces. */
export const isWildcard = (host: string): boolean => host === '0.0.0.0' || host === '::';

/** The address with a port that is `offset` higher. */
export const withPortOffset = (address: string, offset: number): string =>
  address.replace(/\d+$/, (port) => String(Number(port) + offset));
