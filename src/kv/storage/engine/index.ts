/** Public interface of the LevelDB storage engine. */
export { lowerPriority } from './background-priority.ts';
export { levelBuild, provideLevelBuild } from './level-build.ts';
export { openLevelEngines } from './level-engines.ts';
export { writeBufferBytesFor } from './level-tuning.ts';
