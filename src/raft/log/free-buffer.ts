/** Frees a file's contents without waiting for a garbage collection, which a quiet thread may never run. */
import { MessageChannel } from 'node:worker_threads';

/** Empties `bytes` and all views of it. Has no effect on a part of a larger buffer. */
export function freeBuffer(bytes: Buffer): void {
  if (bytes.length !== bytes.buffer.byteLength) return;
  // Node.js 20 lacks `ArrayBuffer.transfer`. A closed port drops what is transferred to it.
  const { port1 } = new MessageChannel();
  port1.close();
  port1.postMessage(null, [bytes.buffer as ArrayBuffer]);
}
