/** Reads the standard `OTEL_*` variables. It does not import the SDK, which a node without tracing never loads. */
import type { NodeLogger } from '../logger.ts';

/** The specification treats an empty variable as unset, and enumerations as case-insensitive. */
export const variable = (name: string): string | undefined =>
  process.env[`OTEL_${name}`]?.trim().toLowerCase() || undefined;

export function warnInvalid(name: string, log: NodeLogger): void {
  log.warn({ variable: `OTEL_${name}`, value: variable(name) }, 'ignoring an invalid tracing variable');
}

/** Returns undefined if the variable is unset or invalid. */
export function numberVariable(name: string, log: NodeLogger, min = 0, max = Infinity): number | undefined {
  const text = variable(name);
  if (text === undefined) return undefined;
  const value = Number(text);
  if (value >= min && value <= max) return value;
  warnInvalid(name, log);
  return undefined;
}
