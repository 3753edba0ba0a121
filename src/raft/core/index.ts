/** The Raft algorithm as a pure state machine, without I/O or clocks. */
export { isMember } from './confchange.js';
export { decodeConfChange, encodeConfChange } from './confchange-codec.js';
export { entryChecksum } from './divergence.js';
export { DivergedError, LostEntriesError } from './errors.js';
export { entryBytes } from './log-view.js';
export { message } from './messages.js';
export { RaftCore } from './raft-core.js';
export * from './types.js';
