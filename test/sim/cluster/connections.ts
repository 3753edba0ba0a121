/** Checks connectivity, which lags behind healing: a dial into a partition or to a dead host must time out first. */
import type { SimNetwork } from '../../support/network.ts';

/** True if every one of the nodes is connected to every other. */
export const areConnected = (network: SimNetwork, nodes: readonly string[]): boolean =>
  nodes.every((from) => nodes.every((to) => from === to || network.endpointOf(from)?.isUp(to) === true));
