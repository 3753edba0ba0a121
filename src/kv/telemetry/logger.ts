/** The logger interface that a node writes to. */
import { type LoggerOptions, pino } from 'pino';

/** A subset of pino's `Logger`. */
export interface NodeLogger {
  isLevelEnabled(level: string): boolean;
  debug(fields: object, message: string): void;
  info(fields: object, message: string): void;
  warn(fields: object, message: string): void;
  error(fields: object, message: string): void;
  fatal(fields: object, message: string): void;
  child?(fields: object, options: { level: string }): NodeLogger;
}

/** For records that must be written at every level, by default except `silent`. */
export const withInfoLevel = (log: NodeLogger, { evenIfSilent = false } = {}): NodeLogger =>
  evenIfSilent || log.isLevelEnabled('fatal') ? (log.child?.({}, { level: 'info' }) ?? log) : log;

/** An `Error` has no enumerable properties, and by default pino serializes one only in the field `err`. */
export const ERROR_FIELDS: LoggerOptions = {
  formatters: {
    log: (fields) =>
      Object.fromEntries(
        Object.entries(fields).map(([name, value]) => [
          name,
          value instanceof Error && name !== 'err' ? pino.stdSerializers.err(value) : value,
        ]),
      ),
  },
};
