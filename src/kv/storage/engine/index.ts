/** Public interface of the LevelDB storage engine. */
export { lowerPriority } from './background-priority.js';
export { levelBuild } from './level-build.js';
export { openLevelEngines } from './level-engines.js';
export { writeBufferBytesFor } from './level-tuning.js';
