/** The worker thread that checks the rows in the table files of a shard's snapshot. */
import { serveTableChecks } from '../engine/transfer/index.js';
import { rowFault } from './row-faults.js';

serveTableChecks(rowFault);
