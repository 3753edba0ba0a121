/** The door of the room: engines for applied state on LevelDB. */
export { EngineCorruptError } from './errors.js';
export { type LevelEnginesOptions, openLevelEngines } from './level-engines.js';
export { largeWriteBuffersFor } from './level-write-buffers.js';
export type { LogRepair } from './recovery/log-repair.js';
