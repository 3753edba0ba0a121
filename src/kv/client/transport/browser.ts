/** Configures axios for browsers and other runtimes with `fetch`. Replaces node.ts in the browser build. */
import type { Platform } from './platform.js';

export function createPlatform(): Platform {
  return {
    defaults: {
      adapter: 'fetch',
      // axios would set a User-Agent, which the CORS preflight does not allow.
      headers: { Accept: '*/*', 'User-Agent': false },
      fetchOptions: { cache: 'no-store' },
    },
    configure(_stream, onConnect) {
      // fetch does not reveal whether a failed request was sent.
      onConnect();
      return {};
    },
    // Safari's streams are not async iterable.
    async *chunksOf(body) {
      const reader = (body as ReadableStream<Uint8Array>).getReader();
      for (let read = await reader.read(); !read.done; read = await reader.read()) yield read.value;
    },
    close() {},
  };
}
