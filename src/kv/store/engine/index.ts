/** Public interface of the LevelDB storage engine. */
export { EngineCorruptError } from './errors.js';
export { type LevelEnginesOptions, openLevelEngines } from './level-engines.js';
export { largeWriteBuffersFor } from './level-write-buffers.js';
export type { LogRepair } from './recovery/log-repair.js';
