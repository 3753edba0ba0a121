export { CopyPace, type CopyPaceOptions, type NodeWork } from './copy-pace.js';
export { COPY_PAGE_BYTES, type Copied, type CopyJob, copySlots, type Installer } from './exporter.js';
export { Lulls } from './lulls.js';
