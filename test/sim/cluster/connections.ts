/** Calm does not mean connected: a dial that went into a partition, or to a machine without power, has yet to time out. */
import type { SimNetwork } from '../../support/network.js';

/** Each of these nodes has its line to each other one. */
export const areConnected = (network: SimNetwork, nodes: readonly string[]): boolean =>
  nodes.every((from) => nodes.every((to) => from === to || network.endpointOf(from)?.isUp(to) === true));
