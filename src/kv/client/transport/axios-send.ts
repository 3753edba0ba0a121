/** Implements `HttpSend` with axios. */

import axios, { type AxiosResponse } from 'axios';
import { onAbort } from '../abort.ts';
import { toBuffer } from '../arguments.ts';
import type { QuorateClientOptions } from '../types.ts';
import { type HttpResponse, type HttpSend, MAX_RESPONSE_BYTES, NotSent, TlsFailure } from './http-send.ts';
import { createPlatform } from './node.ts';

export interface AxiosSend {
  readonly send: HttpSend;
  /** Closes all connections, and ends the requests in flight. */
  close(): void;
}

function headersOf(response: AxiosResponse): HttpResponse['headers'] {
  const headers: Record<string, string | undefined> = {};
  for (const [name, value] of Object.entries(response.headers)) {
    headers[name.toLowerCase()] = Array.isArray(value) ? value.join(', ') : String(value);
  }
  return headers;
}

async function concat(stream: AsyncIterable<Uint8Array>): Promise<Buffer> {
  const chunks: Uint8Array[] = [];
  let bytes = 0;
  for await (const chunk of stream) {
    bytes += chunk.length;
    if (bytes > MAX_RESPONSE_BYTES) throw new Error(`the response exceeded ${MAX_RESPONSE_BYTES} bytes`);
    chunks.push(chunk);
  }
  return Buffer.concat(chunks);
}

/** `waitedMs` is used only in timeout messages. */
function toError(error: unknown, waitedMs: number, maybeSent: boolean): Error {
  // A host with several addresses fails with an AggregateError, which often has a code but no message.
  const code = axios.isAxiosError(error) ? (error.code ?? '') : '';
  const message = error instanceof Error ? error.message || code : String(error);
  const what = maybeSent ? 'response' : 'connection';
  const why = code === 'ERR_CANCELED' ? `no ${what} within ${Math.round(waitedMs)} ms` : message;
  return maybeSent ? new Error(why) : new NotSent(why);
}

/** @param ca PEM certificates of the CAs to trust instead of the public ones */
export function createAxiosSend(ca?: QuorateClientOptions['ca']): AxiosSend {
  const platform = createPlatform(ca);
  const instance = axios.create({
    ...platform.defaults,
    // The retry loop interprets status codes.
    validateStatus: () => true,
    // Bodies are raw bytes.
    transformRequest: [(data: unknown) => data],
    transformResponse: [(data: unknown) => data],
  });
  let closing = new AbortController();
  const send: HttpSend = async (request) => {
    const closed = closing.signal;
    const { method, url, body, timeoutMs, connectMs = timeoutMs, signal, stream = false } = request;
    let connected = false;
    const onConnect = (): void => {
      connected = true;
    };
    let streaming = false;
    const abort = new AbortController();
    const unsubscribe = onAbort(signal, () => abort.abort());
    // Destroying the sockets is not enough: a request that waits for a free one would then open another.
    const unsubscribeFromClose = onAbort(closed, () => abort.abort());
    // Unlike axios's timeout, these also cover the connection queue, DNS lookup and connect.
    const requestTimer = setTimeout(() => abort.abort(), timeoutMs);
    const connectTimer = setTimeout(() => connected || abort.abort(), connectMs);
    try {
      const response = await instance.request({
        method,
        url,
        // axios would label a POST without a body as a form.
        headers: { 'Content-Type': false, ...request.headers },
        data: body && toBuffer(body),
        responseType: stream ? 'stream' : 'arraybuffer',
        // Counts decompressed bytes. A watch has no end, so its decoder limits each event instead.
        maxContentLength: stream ? -1 : MAX_RESPONSE_BYTES,
        signal: abort.signal,
        ...platform.configure(request, onConnect, abort.signal),
      });
      const { status, data } = response;
      const headers = headersOf(response);
      if (!stream) return { status, headers, body: Buffer.isBuffer(data) ? data : Buffer.from(data) };
      if (status !== 200) return { status, headers, body: await concat(platform.chunksOf(data)) };
      streaming = true;
      return { status, headers, body: Buffer.alloc(0), stream: platform.chunksOf(data) };
    } catch (error) {
      const tlsProblem = !connected && axios.isAxiosError(error) ? platform.explainTlsError(error) : null;
      if (tlsProblem !== null) throw new TlsFailure(tlsProblem);
      if (closed.aborted) throw new (connected ? Error : NotSent)('the client was closed');
      throw toError(error, connected ? timeoutMs : connectMs, connected);
    } finally {
      clearTimeout(requestTimer);
      clearTimeout(connectTimer);
      unsubscribeFromClose();
      if (!streaming) unsubscribe();
    }
  };
  const close = (): void => {
    closing.abort();
    closing = new AbortController();
    platform.close();
  };
  return { send, close };
}
