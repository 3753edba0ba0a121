/** Copies a database's files between nodes. Does not load LevelDB, so that a worker thread can import it. */
export { readChunks } from './chunk-reader.js';
export { ChunkWriter } from './chunk-writer.js';
export { serveTableChecks, TableChecker } from './table-checker.js';
