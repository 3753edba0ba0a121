/** The default logger of a node. */
import { pino } from 'pino';
import { escapeControls } from '../api/text/terminal.ts';
import { ERROR_FIELDS, type NodeLogger, withInfoLevel } from './logger.ts';

/** One request can cause 10,000 audit records at once, which is faster than the reader of a pipe takes them. */
const MAX_BUFFERED_BYTES = 16 * 1024 * 1024;
const RETRY_MS = 100;
/** A pipe takes a write of up to this size whole, so the lines of a node's workers do not get mixed. */
const MAX_SHARED_WRITE_BYTES = 4_096;

/**
 * Writes JSON lines to stdout. If the disk is full or the reader stalls, it buffers up to 16 MiB and drops the rest,
 * which it reports once the output works again. With pino's defaults, the process would block or exit instead.
 * @param worker only in a node with several
 */
export function createStdoutLogger(node: string, level: string, worker?: number): NodeLogger {
  const destination = pino.destination({
    sync: true,
    // `flush` has no effect without a minimum length.
    minLength: 1,
    maxLength: MAX_BUFFERED_BYTES,
    ...(worker !== undefined && { maxWrite: MAX_SHARED_WRITE_BYTES }),
    // Retrying would block the event loop.
    retryEAGAIN: () => false,
  });
  // Only a failed write starts the timer. A periodic flush would keep waking an idle node.
  let isRetryPending = false;
  destination.on('error', () => {
    if (isRetryPending) return;
    isRetryPending = true;
    setTimeout(() => {
      isRetryPending = false;
      destination.flush();
    }, RETRY_MS).unref();
  });
  let dropped = 0;
  destination.on('drop', () => dropped++);
  destination.on('drain', () => {
    const count = dropped;
    dropped = 0;
    if (count > 0) withInfoLevel(log, { evenIfSilent: true }).error({ audit: true, count }, 'log lines dropped');
  });
  // Lines quote what clients have sent, and JSON leaves some control characters unescaped.
  const write = (line: string): void => void destination.write(escapeControls(line));
  // Given the destination itself, pino would fsync it after a fatal line, which never returns if the disk has stalled.
  const log: NodeLogger = pino({ level, base: { node, worker }, ...ERROR_FIELDS }, { write });
  return log;
}
