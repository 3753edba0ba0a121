/**
 * The Raft algorithm as a pure state machine, without I/O or clocks.
 *
 * Sections, chapters and figures cited in this folder are those of Ongaro's dissertation, "Consensus: Bridging Theory
 * and Practice" (2014), whose numbers differ from the Raft paper's. docs/design/raft.md lists the safety rules and
 * their tests.
 */

export { DivergedError, LostEntriesError } from './errors.js';
export { entryBytes } from './log/log-view.js';
export { isMember } from './membership/confchange.js';
export { decodeConfChange, encodeConfChange } from './membership/confchange-codec.js';
export * from './messages.js';
export { RaftCore } from './raft-core.js';
export type { Ready } from './ready/ready.js';
export { entryChecksum } from './replication/divergence.js';
export * from './types.js';
