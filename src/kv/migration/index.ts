export { COPY_PAGE_BYTES, type CopyJob, type CopyResult, copySlots, type Installer } from './copy-slots.js';
export { Lulls } from './cutover-load-gate.js';
export { CopyPace, type CopyPaceOptions, type NodeWork } from './throttle.js';
