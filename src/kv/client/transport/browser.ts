/** Configures axios for browsers and other runtimes with `fetch`. Replaces node.ts in the browser build. */
import type { QuorateClientOptions } from '../types.ts';
import type { Platform } from './platform.ts';

export function createPlatform(ca: QuorateClientOptions['ca']): Platform {
  if (ca !== undefined) throw new TypeError("ca: not supported here; add the CA to the browser's trust store");
  return {
    defaults: {
      adapter: 'fetch',
      // axios would set a User-Agent, which the CORS preflight does not allow.
      headers: { Accept: '*/*', 'User-Agent': false },
      // A redirect could turn a write into a GET that succeeds, or lead to another cluster.
      fetchOptions: { cache: 'no-store', redirect: 'error' },
    },
    configure(_request, onConnect) {
      // fetch does not reveal whether a failed request was sent.
      onConnect();
      return {};
    },
    // fetch does not reveal why a connection failed.
    explainTlsError: () => null,
    // Safari's streams are not async iterable.
    async *chunksOf(body) {
      const reader = (body as ReadableStream<Uint8Array>).getReader();
      for (let read = await reader.read(); !read.done; read = await reader.read()) yield read.value;
    },
    close() {},
  };
}
