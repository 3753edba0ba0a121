/** The logging and metrics interfaces of the HTTP server, which keep it independent of pino and OpenTelemetry. */

/** A subset of the pino logger. */
export interface RequestLog {
  isLevelEnabled(level: string): boolean;
  debug(fields: object, message: string): void;
  info(fields: object, message: string): void;
  error(fields: object, message: string): void;
}

/** The `operation` label of request metrics: the name of a data route, or `admin`, `probe` or `invalid`. */
export type ApiOperation = string;

export interface ApiMetrics {
  /** Called once per response, on the hot path. Must be cheap and must not throw. */
  recordRequest(operation: ApiOperation, status: number, durationMs: number): void;
}
