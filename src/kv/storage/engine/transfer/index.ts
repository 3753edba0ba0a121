/** Copies a database's files between nodes. Does not load LevelDB, so that a worker thread can import it. */
export { readChunks } from './chunk-reader.ts';
export { ChunkWriter } from './chunk-writer.ts';
export { serveTableChecks, TableChecker } from './table-checker.ts';
