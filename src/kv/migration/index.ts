export { CopyPace, type CopyPaceOptions, type NodeWork } from './copy-throttle.js';
export { Lulls } from './cutover-load-gate.js';
export { COPY_PAGE_BYTES, type Copied, type CopyJob, copySlots, type Installer } from './exporter.js';
