/** Multi-group Raft: the entry point for `shardctrl` and `kv`. See docs/design/raft.md. */
export * from './core/index.js';
export { DURATION_BOUNDS_MS, DurationHistogram } from './duration-histogram.js';
export * from './log/index.js';
export { every } from './periodic.js';
export type * from './ports.js';
export { Channel } from './ports.js';
export * from './runtime/index.js';
export * from './transport/index.js';
