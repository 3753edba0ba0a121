/** Entry point for running a node: `startNode` on real resources, or `ClusterNode` on custom ports. */
export * from '../api/index.js';
export * from '../config/config.js';
export { ClusterNode } from './cluster-node.js';
export type { NodeHooks, NodePorts, NodeSetup } from './node-options.js';
export { type RunningNode, type StartNodeOptions, startNode } from './start-node.js';
