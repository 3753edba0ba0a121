/** The part of the axios transport that differs between Node.js and browsers. */
import type { AxiosError, AxiosRequestConfig, CreateAxiosDefaults } from 'axios';
import type { HttpRequest } from './http-send.ts';

export interface Platform {
  readonly defaults: CreateAxiosDefaults;
  /**
   * Returns the settings of one request. Calls `onConnect` as soon as the request may have been sent.
   * @param abandoned aborts if the request times out or is cancelled
   */
  configure(request: HttpRequest, onConnect: () => void, abandoned: AbortSignal): AxiosRequestConfig;
  /** Explains an error that TLS settings caused. Returns null for any other. */
  explainTlsError(error: AxiosError): string | null;
  /** Reads the `data` of a streamed response. */
  chunksOf(body: unknown): AsyncIterable<Uint8Array>;
  close(): void;
}
