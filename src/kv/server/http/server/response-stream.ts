/** Writes a streamed response body to a socket. */
import type { ServerResponse } from 'node:http';
import { probeStream } from './client-presence.js';
import type { ResponseStream } from './response.js';

/**
 * Resolves when the stream has ended or the client has disconnected, and rejects if the stream fails. The next chunk is
 * requested only once the socket has room, so a slow client holds one chunk beyond the socket's buffer.
 */
export async function writeStream(res: ServerResponse, stream: ResponseStream): Promise<void> {
  let resume = (): void => {};
  res.on('drain', () => resume());
  res.once('close', () => {
    stream.close();
    resume();
  });
  // A slow reader can take minutes to drain the socket's buffers, which looks like inactivity. TCP still detects a
  // peer that is gone, because there is always unacknowledged data or a periodic event.
  res.setTimeout(0);
  res.flushHeaders();
  probeStream(res);
  try {
    while (!res.destroyed) {
      const chunk = await stream.next();
      if (chunk === null || res.destroyed) return;
      if (res.write(chunk)) continue;
      await new Promise<void>((resolve) => {
        resume = resolve;
      });
    }
  } finally {
    stream.close();
    res.end();
  }
}
