/** Entry point for running a node: `startNode` on real resources, or `ClusterNode` on custom ports. */
export * from '../api/index.ts';
export * from '../config/config.ts';
export { ClusterNode } from './cluster-node.ts';
export type { NodeHooks, NodePorts, NodeSetup } from './node-options.ts';
export { type RunningNode, type StartNodeOptions, startNode } from './start-node.ts';
