/** The write-ahead log that all replicas of a node share. */
export { freeBuffer } from './free-buffer.js';
export { type DiskSpace, diskSpace, isNearlyFull, isShortOfSpace, spaceOf, spareBytes } from './node-log-files.js';
export { LogClosedError, LogCorruptError, LogFullError } from './segments/log-error.js';
export { isDiskFull, type LogFile, type LogFiles } from './segments/log-files.js';
export { openLogStorage } from './worker-log-storage.js';
