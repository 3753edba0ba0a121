/** The worker thread that checks the rows in the table files of a shard's snapshot. */
import { serveTableChecks } from '../engine/transfer/index.ts';
import { rowFault } from './row-faults.ts';

serveTableChecks(rowFault);
