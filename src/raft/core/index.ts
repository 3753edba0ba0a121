/**
 * The Raft algorithm as a pure state machine, without I/O or clocks.
 *
 * Sections, chapters and figures cited in this folder are those of Ongaro's dissertation, "Consensus: Bridging Theory
 * and Practice" (2014), whose numbers differ from the Raft paper's. docs/design/raft.md lists the safety rules and
 * their tests.
 */

export { DivergedError, LostEntriesError } from './errors.ts';
export { entryBytes } from './log/log-view.ts';
export { isMember } from './membership/confchange.ts';
export { decodeConfChange, encodeConfChange } from './membership/confchange-codec.ts';
export * from './messages.ts';
export { RaftCore } from './raft-core.ts';
export type { Ready } from './ready/ready.ts';
export { entryChecksum } from './replication/divergence.ts';
export * from './types.ts';
