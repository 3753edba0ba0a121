/** The write-ahead log that all replicas of a node share. */
export { type DiskSpace, diskSpace, isNearlyFull, isShortOfSpace, spaceOf, spareBytes } from './node-log-files.ts';
export { LogClosedError, LogCorruptError, LogFullError } from './segments/log-error.ts';
export { isDiskFull, type LogFile, type LogFiles } from './segments/log-files.ts';
export { openLogStorage } from './worker-log-storage.ts';
