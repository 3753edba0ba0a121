/** The write-ahead log that all replicas of a node share. */
export { type InProcessLogOptions, type LogStep, openInProcessLog } from './in-process-log-storage.js';
export { isNearlyFull } from './node-log-files.js';
export { LogClosedError, LogCorruptError, LogFullError, LogLockedError } from './segments/log-error.js';
export { isDiskFull, type LogFile, type LogFiles } from './segments/log-files.js';
export { type OpenLogOptions, openLogStorage } from './worker-log-storage.js';
