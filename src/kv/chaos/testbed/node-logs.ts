/** Follows the log files of the nodes. A log shows events that are over too quickly for a poll of the API. */
import { closeSync, fstatSync, openSync, readSync } from 'node:fs';
import { sleep } from '../support/sleep.ts';
import type { LocalNode } from './process-cluster.ts';

const POLL_MS = 10;

/** The fields of a log line that the harness uses. */
export interface LogLine {
  readonly node: string;
  readonly worker?: number;
  readonly msg: string;
  readonly cause?: string;
  readonly event?: string;
  readonly group?: string;
  readonly leader?: string;
  readonly term?: number;
  readonly replica?: number;
  readonly vote?: number;
  readonly last_index?: number;
  readonly last_term?: number;
}

export class NodeLogs {
  readonly #nodes: () => readonly LocalNode[];
  /** By node, the bytes that have been read. They end with a whole line. */
  readonly #offsets = new Map<string, number>();
  readonly #listeners = new Set<(line: LogLine) => void>();

  constructor(nodes: () => readonly LocalNode[]) {
    this.#nodes = nodes;
  }

  /** Returns a function that removes the listener. */
  listen(listener: (line: LogLine) => void): () => void {
    this.#listeners.add(listener);
    return () => void this.#listeners.delete(listener);
  }

  /** Passes the new lines to the listeners. */
  poll(): void {
    for (const node of this.#nodes())
      for (const text of this.#readNew(node).split('\n')) {
        const line = parse(text);
        if (line !== null) for (const listener of this.#listeners) listener(line);
      }
  }

  /** Resolves to the first line from now on that passes the test, or to null when the signal aborts. */
  async next(test: (line: LogLine) => boolean, signal: AbortSignal): Promise<LogLine | null> {
    this.poll();
    const found: LogLine[] = [];
    const stop = this.listen((line) => test(line) && found.push(line));
    for (; found.length === 0 && !signal.aborted; this.poll()) await sleep(POLL_MS);
    stop();
    return found[0] ?? null;
  }

  #readNew({ id, logFile }: LocalNode): string {
    const [file, offset] = [openSync(logFile, 'r'), this.#offsets.get(id) ?? 0];
    try {
      const bytes = Buffer.alloc(fstatSync(file).size - offset);
      const length = bytes.subarray(0, readSync(file, bytes, 0, bytes.length, offset)).lastIndexOf('\n') + 1;
      this.#offsets.set(id, offset + length);
      return bytes.toString('utf8', 0, length);
    } finally {
      closeSync(file);
    }
  }
}

/** Returns null for the plain text that a node prints at its start, and for a line that a kill has cut short. */
function parse(text: string): LogLine | null {
  try {
    return text.startsWith('{') ? (JSON.parse(text) as LogLine) : null;
  } catch {
    return null;
  }
}
