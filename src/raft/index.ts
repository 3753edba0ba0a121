/** Multi-group Raft: the entry point for `shardctrl` and `kv`. See docs/design/raft.md. */
export * from './core/index.ts';
export { DURATION_BOUNDS_MS, DurationHistogram } from './duration-histogram.ts';
export * from './log/index.ts';
export { every } from './periodic.ts';
export type * from './ports.ts';
export { Channel } from './ports.ts';
export * from './runtime/index.ts';
export * from './transport/index.ts';
