/** The door of the room: a running node, and its parts for who drives it over ports of their own. */
export * from '../api/index.js';
export * from '../config/config.js';
export { ClusterNode } from './cluster-node.js';
export type { NodeHooks, NodePorts, NodeSetup } from './node-options.js';
export { type RunningNode, startNode } from './start-node.js';
