/** The door of the room: the HTTP API, and its data part without sockets. */

export { parseDuration } from '../api/duration.js';
export { createOtelApiMetrics } from '../telemetry/otel-api-metrics.js';
export { ERROR_MEANINGS, type ErrorMeaning } from './error-map.js';
export { createHttpApi, type HttpApi, type HttpApiOptions } from './http-api.js';
export type { HttpResponse, Refusal } from './http-response.js';
export {
  type Exchange,
  type ExchangeOptions,
  type ExchangeResponse,
  handleApi,
  handleKv,
} from './keys/exchange.js';
export { decodeBase64url, KEY_BYTES_MAX } from './keys/key-text.js';
export { type KvHead, kvRequestOf, parseKvHead } from './keys/request.js';
export { renderKvOutcome } from './keys/response.js';
export { decodePercent, encodePercent } from './percent.js';
export type { ApiMetrics, ApiOperation, RequestLog } from './ports.js';
